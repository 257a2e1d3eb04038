package import NIOCore

/// The broker's monotonic clock for all durations: message and session expiry, will delays and tombstones.
///
/// It shows milliseconds since the Unix epoch. It starts from the wall clock's time and then follows the system's
/// monotonic clock, so setting the wall clock of a running node neither expires nor revives anything. The wall clock is
/// used only for comparisons with other systems: retained message timestamps, tokens and certificates.
package struct MonotonicClock: Sendable, Hashable {
    /// The clock's value at the uptime `start`.
    let startMilliseconds: UInt64
    let start: NIODeadline

    package init(startMilliseconds: UInt64, at start: NIODeadline) {
        self.startMilliseconds = startMilliseconds
        self.start = start
    }

    package func milliseconds(at now: NIODeadline) -> UInt64 {
        self.startMilliseconds + UInt64(max(0, (now - self.start).nanoseconds)) / 1_000_000
    }
}
