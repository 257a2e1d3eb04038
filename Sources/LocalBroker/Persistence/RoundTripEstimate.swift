import NIOCore

/// How long a subscriber takes to acknowledge a QoS 1 message. A value without IO or clock.
///
/// One delivery at a time is measured, whether it is deferred or not. Every other delivery costs only one comparison
/// when it is sent, and another when it is acknowledged.
struct RoundTripEstimate: Sendable {
    /// The shortest time between two samples. A sample that is still open when the next one begins counts as slow.
    static var interval: TimeAmount { .milliseconds(20) }
    /// Samples are capped, so that one stall does not make a fast subscriber slow.
    static var slow: TimeAmount { .milliseconds(40) }

    /// A subscriber counts as slow until it has been measured.
    private(set) var value: TimeAmount = Self.slow
    /// The number of the message that is being measured, or 0.
    private(set) var sampledMessage: UInt64 = 0
    private(set) var nextSample: NIODeadline = .distantPast
    private var isMeasured: Bool = false

    /// Measures a message that is sent at or after `nextSample`.
    mutating func beginSample(of message: UInt64, now: NIODeadline) {
        if self.sampledMessage != 0 { self.add(Self.slow) }
        self.sampledMessage = message
        self.nextSample = now + Self.interval
    }

    /// The subscriber has acknowledged `sampledMessage`.
    mutating func endSample(now: NIODeadline) {
        let sent: NIODeadline = self.nextSample - Self.interval
        self.sampledMessage = 0
        self.add(min(now - sent, Self.slow))
    }

    private mutating func add(_ sample: TimeAmount) {
        let difference: Int64 = sample.nanoseconds - self.value.nanoseconds
        let step: Int64 = difference > 0 ? difference / 4 : difference / 2
        self.value = self.isMeasured ? self.value + .nanoseconds(step) : sample
        self.isMeasured = true
    }
}
