package import NIOCore

/// What the machine's clocks show at one moment.
package struct ClockReading: Sendable, Hashable {
    /// A wall clock counts as wrong if it differs from those of other nodes by more than this many milliseconds.
    package static let differenceMax: UInt64 = 60_000

    /// Identifies the machine's current boot; nil if the system does not report it.
    package var boot: String?
    /// The monotonic clock, which begins again with each boot.
    package var uptime: NIODeadline
    /// Milliseconds since the Unix epoch.
    package var wallMilliseconds: UInt64

    package init(boot: String?, uptime: NIODeadline, wallMilliseconds: UInt64) {
        self.boot = boot
        self.uptime = uptime
        self.wallMilliseconds = wallMilliseconds
    }
}
