package import NIOCore

/// Counts a bridge's bytes on the wire, and estimates what they come to in 30 days. A value without I/O.
///
/// The estimate extrapolates the last one to two days, and leaves out the first seconds, so that the first TLS handshake
/// is not taken for the usual traffic.
package struct WireUsage: Sendable {
    private typealias Mark = (time: NIODeadline, bytes: Int)

    private static let settlingTime: TimeAmount = .seconds(10)
    private static let observationMin: TimeAmount = .minutes(1)
    private static let markInterval: TimeAmount = .hours(24)
    private static let month: TimeAmount = .hours(30 * 24)

    package private(set) var bytes: Int = 0
    /// Where the period of the estimate begins, and where the next one will.
    private var marks: (current: Mark, next: Mark)?

    package init() {}

    /// Begins a new estimate, because this node has started the bridge, perhaps with other settings.
    package mutating func restart(now: NIODeadline) {
        let start: Mark = (now + Self.settlingTime, self.bytes)
        self.marks = (start, start)
    }

    package mutating func add(_ count: Int, now: NIODeadline) {
        self.bytes &+= count
        guard let (current, next) = self.marks else { return }
        if now < current.time {
            self.marks = ((current.time, self.bytes), (current.time, self.bytes))
        } else if now - next.time >= Self.markInterval {
            self.marks = (next, (now, self.bytes))
        }
    }

    /// Nil until the traffic has been observed for long enough.
    package func bytesPerMonth(now: NIODeadline) -> Int? {
        guard let start: Mark = self.marks?.current, now >= start.time + Self.observationMin else { return nil }
        let months: Double = Double((now - start.time).nanoseconds) / Double(Self.month.nanoseconds)
        return Int(Double(self.bytes &- start.bytes) / months)
    }
}
