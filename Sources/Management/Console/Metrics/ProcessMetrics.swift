import LocalBroker
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The metrics of the whole process, under their standard Prometheus names.
struct ProcessMetrics: Sendable {
    var startSeconds: Int
    var cpuSeconds: Double
    /// Nil if the system does not report it.
    var residentBytes: Int?
    var openFiles: Int?
    var openFilesMax: Int?

    /// - Parameter startedAt: the start time of the process, or of the node within it.
    static func read(startedAt: Date, residentBytes: Int?) -> ProcessMetrics {
        var usage = rusage()
        getrusage(Self.wholeProcess, &usage)
        let times = [usage.ru_utime, usage.ru_stime]
        return ProcessMetrics(
            startSeconds: Int(startedAt.timeIntervalSince1970),
            cpuSeconds: times.reduce(0) { $0 + Double($1.tv_sec) + Double($1.tv_usec) / 1_000_000 },
            residentBytes: residentBytes,
            openFiles: Self.openFiles,
            openFilesMax: FileDescriptors.limit
        )
    }

    /// The number of open files, from a directory that only Linux has. Since Linux 6.2 the directory's size is that
    /// number, which avoids a slow listing.
    private static var openFiles: Int? {
        let directory = "/proc/self/fd"
        let size = FileFacts(directory)?.size ?? 0
        return size > 0 ? size : (try? FileManager.default.contentsOfDirectory(atPath: directory))?.count
    }

    #if canImport(Glibc)
    private static let wholeProcess = __rusage_who_t(RUSAGE_SELF.rawValue)
    #else
    private static let wholeProcess = RUSAGE_SELF
    #endif

    var metrics: [Metric] {
        let start = "Process start time, in seconds since the Unix epoch."
        var metrics = [
            Metric(.gauge, "process_start_time_seconds", start, self.startSeconds),
            Metric(.counter, "process_cpu_seconds_total", "User and system CPU time.", seconds: self.cpuSeconds),
        ]
        if let residentBytes {
            metrics.append(Metric(.gauge, "process_resident_memory_bytes", "Resident memory.", residentBytes))
        }
        if let openFiles { metrics.append(Metric(.gauge, "process_open_fds", "Open files and sockets.", openFiles)) }
        if let openFilesMax {
            metrics.append(Metric(.gauge, "process_max_fds", "Maximum number of open file descriptors.", openFilesMax))
        }
        return metrics
    }
}
