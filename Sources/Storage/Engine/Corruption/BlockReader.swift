import DunlinFiles

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Reads a file of which single blocks may be unreadable, as on a worn memory card.
///
/// Closing a file releases the process's SQLite locks on it, so a reader of an open database must outlive the connection.
final class BlockReader: Sendable {
    static let blockBytes: Int = 4096
    static let zeros = [UInt8](repeating: 0, count: BlockReader.blockBytes)

    var size: Int { max(0, Int(lseek(self.descriptor, 0, SEEK_END))) }
    private let descriptor: CInt

    private init(descriptor: CInt) {
        self.descriptor = descriptor
        #if os(Linux)
        // Read-ahead would cache the file in large units, which every later append would dirty in full.
        _ = posix_fadvise(descriptor, 0, 0, POSIX_FADV_RANDOM)
        #endif
    }

    deinit {
        close(self.descriptor)
    }

    /// Returns nil if there is no such file.
    static func open(_ path: String) throws(SystemCallError) -> BlockReader? {
        let descriptor: CInt = openat(AT_FDCWD, path, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 || errno == ENOENT else { throw SystemCallError.last }
        return descriptor < 0 ? nil : BlockReader(descriptor: descriptor)
    }

    /// Returns nil if two attempts fail. The last block may be shorter.
    func block(at offset: Int) -> [UInt8]? {
        var block: [UInt8] = Self.zeros
        for _ in 0..<2 {
            let count: Int = pread(self.descriptor, &block, Self.blockBytes, off_t(offset))
            guard count >= 0 else { continue }
            block.removeLast(Self.blockBytes - count)
            return block
        }
        return nil
    }

    /// Drops the file's unmodified pages from the kernel's cache, so that the next reads come from the medium.
    static func evict(_ descriptor: CInt) {
        #if os(Linux)
        _ = posix_fadvise(descriptor, 0, 0, POSIX_FADV_DONTNEED)
        #endif
    }

    func evict() { Self.evict(self.descriptor) }

    /// Whether the file's contents on the medium match the kernel's cache. Nothing may write to the file meanwhile.
    func matchesCache() -> Bool {
        func digest() -> UInt64 {
            stride(from: 0, to: self.size, by: Self.blockBytes).reduce(0) { (hash: UInt64, offset: Int) -> UInt64 in
                // The hash reads only within the buffer.
                (self.block(at: offset) ?? []).withUnsafeBytes { WordHash.mix(hash, bytes: $0) }
            }
        }
        let cached: UInt64 = digest()
        self.evict()
        return digest() == cached
    }

    func hasUnreadableBlock(before end: Int = .max) -> Bool {
        stride(from: 0, to: min(end, self.size), by: Self.blockBytes).contains { self.block(at: $0) == nil }
    }

    /// Writes a new, durable copy that has zeros in place of the unreadable blocks.
    func copy(to path: String) throws(SystemCallError) {
        let target: CInt = openat(AT_FDCWD, path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        guard target >= 0 else { throw SystemCallError.last }
        defer { close(target) }
        for offset in stride(from: 0, to: self.size, by: Self.blockBytes) {
            try DurableFile.writeAll(self.block(at: offset) ?? Self.zeros, to: target, at: offset)
        }
        try DurableFile.sync(target)
    }
}
