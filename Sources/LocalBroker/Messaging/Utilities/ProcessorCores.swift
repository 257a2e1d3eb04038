import NIOCore

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// How many cores the process can use. It is limited by the cores it may run on, and by the quotas of its control
/// groups, which `CPUQuota=` of systemd and `--cpus` of Docker set.
enum ProcessorCores {
    /// The number of usable cores. It is determined once, so a changed quota takes effect only after a restart.
    static let available = Self.count(
        allowed: Self.allowed() ?? System.coreCount,
        quotas: Self.quotaTexts().compactMap(Self.cores(quota:))
    )

    static func count(allowed: Int, quotas: [Int]) -> Int { max(1, quotas.reduce(allowed, min)) }

    /// Converts a quota to whole cores. The text has the microseconds allowed per period, and the period's length.
    ///
    /// - Returns: nil for no quota: `max`, or -1 in version 1.
    static func cores(quota text: String) -> Int? {
        let fields = text.split(whereSeparator: \.isWhitespace)
        guard fields.count == 2, let used = Int(fields[0]), let period = Int(fields[1]), used > 0, period > 0 else {
            return nil
        }
        return max(1, used / period)
    }

    /// The number of cores in `/proc/self/status` that the process may run on: `Cpus_allowed_list: 0-3,8`.
    static func allowed(status text: String) -> Int? {
        guard let line = text.split(separator: "\n").first(where: { $0.hasPrefix("Cpus_allowed_list:") }),
            let list = line.split(whereSeparator: \.isWhitespace).dropFirst().first
        else { return nil }
        var count = 0
        for range in list.split(separator: ",") {
            let ends = range.split(separator: "-").map { UInt16($0) }
            guard let first = ends.first ?? nil, let last = ends.last ?? nil, first <= last else { return nil }
            count += Int(last - first) + 1
        }
        return count > 0 ? count : nil
    }

    private static func allowed() -> Int? {
        #if os(Linux)
        guard let status = ProcessMemory.read("/proc/self/status"), let count = Self.allowed(status: status) else {
            return nil
        }
        // Some kernels also list cores that the machine does not have.
        return min(count, max(1, sysconf(Int32(_SC_NPROCESSORS_ONLN))))
        #else
        return nil
        #endif
    }

    /// The quotas of the process's groups and their ancestors, in the format of version 2.
    private static func quotaTexts() -> [String] {
        guard let groups = ProcessMemory.read("/proc/self/cgroup") else { return [] }
        let quota = "cpu.cfs_quota_us"
        let files = ControlGroups.files(cgroups: groups, controller: "cpu", first: quota, second: "cpu.max")
        return files.compactMap { file in
            guard let text = ProcessMemory.read(file) else { return nil }
            guard file.hasSuffix(quota) else { return text }
            let period = String(file.dropLast(quota.count)) + "cpu.cfs_period_us"
            return ProcessMemory.read(period).map { "\(text) \($0)" }
        }
    }
}
