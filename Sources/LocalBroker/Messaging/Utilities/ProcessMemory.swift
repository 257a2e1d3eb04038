#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The process's memory use and limits. They are known only on Linux; elsewhere no limit applies.
package enum ProcessMemory {
    /// Resident memory in bytes; nil if the system does not report it.
    static func residentBytes() -> Int? {
        guard let text = Self.read("/proc/self/statm") else { return nil }
        let fields = text.split(separator: " ")
        guard fields.count > 1, let pages = Int(fields[1]) else { return nil }
        return pages * Self.pageSize
    }

    /// The most memory that the process can use: the lowest of its control groups' limits and the machine's memory.
    ///
    /// `memory.high` counts as a limit, because the kernel slows a process that exceeds it almost to a halt.
    static func limitBytes() -> Int? {
        [Self.groupLimitBytes(read: Self.read), Self.machineBytes()].compactMap { $0 }.min()
    }

    /// The lowest memory limit of the process's control groups and their ancestors.
    ///
    /// - Parameter read: returns the contents of a file.
    static func groupLimitBytes(read: (String) -> String?) -> Int? {
        let own = read("/proc/self/cgroup").map(Self.limitFiles(cgroups:)) ?? []
        // In a container, the reported path may be the group's path on the host. The limit files are then at the root.
        let root = ["memory.max", "memory.high", "memory/memory.limit_in_bytes"].map { "/sys/fs/cgroup/" + $0 }
        // A parent group can be hidden. Version 1 reports its limit in memory.stat, and Proxmox only as MemTotal.
        let statistics: [String] = (own + root).filter { $0.hasSuffix("limit_in_bytes") }
            .compactMap { read($0.replacing("limit_in_bytes", with: "stat")) }
        let hidden: [Int?] =
            statistics.map { Self.limit(named: "hierarchical_memory_limit", in: $0) }
            + [read("/proc/meminfo").flatMap { Self.limit(named: "MemTotal:", in: $0) }.map { $0 * 1024 }]
        return ((own + root).compactMap(read).map(Self.limit(in:)) + hidden).compactMap(\.self).min()
    }

    private static func limit(named name: String, in table: String) -> Int? {
        table.split(separator: "\n").first { $0.hasPrefix(name) }.flatMap {
            Self.limit(in: String($0.dropFirst(name.count)))
        }
    }

    /// The memory limit files of the groups in `/proc/self/cgroup` and of their ancestors.
    static func limitFiles(cgroups text: String) -> [String] {
        ControlGroups.files(cgroups: text, controller: "memory", first: "memory.limit_in_bytes", second: "memory.max")
            .flatMap { $0.hasSuffix(".max") ? [$0, String($0.dropLast("max".count)) + "high"] : [$0] }
    }

    /// Parses a limit file. Returns nil for no limit, which older kernels write as a very large number.
    static func limit(in text: String) -> Int? {
        guard let line = text.split(whereSeparator: \.isWhitespace).first, let value = Int(line), value > 0,
            value < Int.max / 2
        else { return nil }
        return value
    }

    /// Asks the allocator to return free memory to the system. It can be slow, so do not call it on an event loop.
    static func trim() {
        #if canImport(Glibc)
        // The Glibc module does not export this function. Its parameter is the number of bytes to keep.
        typealias Trim = @convention(c) (Int) -> CInt
        guard let symbol = dlsym(nil, "malloc_trim") else { return }
        _ = unsafeBitCast(symbol, to: Trim.self)(0)
        #endif
    }

    /// Returns whole pages of memory to the system. Their contents are lost; writing to them gets new pages.
    static func release(_ bytes: UnsafeMutableRawBufferPointer) {
        #if canImport(Glibc)
        guard let base = bytes.baseAddress else { return }
        let start = (UInt(bitPattern: base) + UInt(Self.pageSize) - 1) / UInt(Self.pageSize) * UInt(Self.pageSize)
        let end = (UInt(bitPattern: base) + UInt(bytes.count)) / UInt(Self.pageSize) * UInt(Self.pageSize)
        guard start < end else { return }
        // If this fails, the memory just stays resident.
        _ = madvise(UnsafeMutableRawPointer(bitPattern: start), Int(end - start), MADV_DONTNEED)
        #endif
    }

    /// A block of this size comes directly from the system: it costs memory only where it is written to, and grows in
    /// place.
    static let largeBlockBytes = 1024 * 1024

    /// Makes the allocator map and unmap large blocks individually, and grow its heap in large steps for small blocks.
    /// It affects the whole process, so call it at startup.
    ///
    /// By default, once a large block has been freed, the allocator puts ever larger ones into its heap. There, a
    /// growing buffer is copied each time, and free memory left by a burst stays resident between blocks in use.
    /// Moreover, the heaps of all threads but the first grow by one page at a time, with a system call each, which was
    /// a twelfth of a subscription's cost. A process with a single shard therefore gets a single heap.
    ///
    /// - Parameter shards: the broker's event loops; nil for its default.
    package static func tuneAllocator(shards: Int?) {
        #if canImport(Glibc)
        // The Glibc module does not export this function.
        typealias Option = @convention(c) (CInt, CInt) -> CInt
        guard let symbol = dlsym(nil, "mallopt") else { return }
        let set = unsafeBitCast(symbol, to: Option.self)
        let mmapThreshold: CInt = -3  // M_MMAP_THRESHOLD
        let topPad: CInt = -2  // M_TOP_PAD
        let arenaMax: CInt = -8  // M_ARENA_MAX
        _ = set(mmapThreshold, CInt(Self.largeBlockBytes / 2))
        let hasOneHeap = shards ?? BrokerConfiguration.defaultShards == 1
        // Each further heap, of which there can be eight per core, keeps this much free memory even after `trim`.
        _ = set(topPad, CInt(hasOneHeap ? 4 * Self.largeBlockBytes : Self.largeBlockBytes / 2))
        if hasOneHeap { _ = set(arenaMax, 1) }
        #endif
    }

    private static func machineBytes() -> Int? {
        let pages = sysconf(Int32(_SC_PHYS_PAGES))
        return pages > 0 ? pages * Self.pageSize : nil
    }

    private static let pageSize = max(sysconf(Int32(_SC_PAGESIZE)), 1)

    /// The beginning of a small system file.
    static func read(_ path: String) -> String? {
        let descriptor = open(path, O_RDONLY)
        guard descriptor >= 0 else { return nil }
        defer { close(descriptor) }
        return withUnsafeTemporaryAllocation(byteCount: 8192, alignment: 1) { buffer in
            #if canImport(Glibc)
            let count = Glibc.read(descriptor, buffer.baseAddress, buffer.count)
            #else
            let count = Darwin.read(descriptor, buffer.baseAddress, buffer.count)
            #endif
            guard count > 0 else { return nil }
            return String(decoding: UnsafeRawBufferPointer(rebasing: buffer[..<count]), as: UTF8.self)
        }
    }
}
