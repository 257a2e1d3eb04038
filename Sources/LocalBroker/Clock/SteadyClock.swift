package import NIOCore

/// The broker's clock for everything that lasts: expiry of messages and sessions, delays of wills, tombstones.
///
/// It shows milliseconds since the Unix epoch. It begins with the wall clock's time and continues with the monotonic
/// clock, so setting the wall clock of a running node makes nothing expire or come back. The wall clock counts only for
/// comparisons with others: stamps of retained messages, tokens, certificates.
package struct SteadyClock: Sendable, Hashable {
    /// What it showed at the given moment of the monotonic clock.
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
