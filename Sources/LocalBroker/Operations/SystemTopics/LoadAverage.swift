#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A rate per minute, as an exponential moving average over a window, like the load averages of `uptime`.
struct LoadAverage: Sendable, Equatable {
    let windowSeconds: Double
    private(set) var perMinute = 0.0

    init(windowSeconds: Double) {
        self.windowSeconds = windowSeconds
    }

    /// Adds what happened in the last `seconds`. Intervals may differ in length; an empty one has no effect.
    mutating func add(_ count: UInt64, in seconds: Double) {
        guard seconds > 0 else { return }
        let rate = Double(count) * 60 / seconds
        self.perMinute = rate + exp(-seconds / self.windowSeconds) * (self.perMinute - rate)
    }
}
