import NIOCore

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The wall clock, whose times remain valid across restarts.
enum WallClock {
    /// The wall-clock time, in milliseconds since 1970, at the zero of `NIODeadline`.
    static var offset: Int64 {
        var time = timespec()
        clock_gettime(CLOCK_REALTIME, &time)
        let milliseconds = Int64(time.tv_sec) * 1000 + Int64(time.tv_nsec) / 1_000_000
        return milliseconds - Int64(NIODeadline.now().uptimeNanoseconds / 1_000_000)
    }
}
