import NIOCore

/// Limits the undelivered bytes of a connection to about one second of its link's speed, so that a reply such as PINGRESP
/// does not wait behind a backlog in the socket. A value without I/O or clock.
///
/// Positions count the bytes that were written since the connection began. Progress is measured by TCP's
/// acknowledgements and not by MQTT's, so a client that acknowledges messages in large batches is not slowed down.
struct SendPacer {
    /// More than two TCP segments, which a receiver acknowledges without delay.
    static var windowMin: Int { 4096 }
    private static var horizon: TimeAmount { .seconds(1) }
    private static var pauseMillisecondsMax: UInt16 { 500 }

    /// Queued messages may be sent up to this position.
    private(set) var limit: UInt64 = UInt64(Self.windowMin)
    private(set) var lastMeasurement: NIODeadline = .distantPast
    private var delivered: UInt64 = 0
    /// A moving sum of the bytes that were delivered within `horizon`.
    private var recentBytes: Float = 0
    private var pauseMilliseconds: UInt16 = 1
    private var isPausing: Bool = false
    /// Bytes were written, or a pause has ended, since the last measurement.
    private(set) var isOutdated: Bool = true

    mutating func onWritten() { self.isOutdated = true }

    /// - Parameter undelivered: nil if the transport does not report it, which ends the pacing.
    mutating func onMeasured(written: UInt64, undelivered: Int?, now: NIODeadline) {
        guard let undelivered else {
            self.limit = UInt64(Int.max)
            return
        }
        // With TLS, the undelivered bytes include overhead that the positions lack.
        let delivered = max(self.delivered, written - min(written, UInt64(undelivered)))
        let horizon = Float(Self.horizon.nanoseconds)
        let elapsed = Float(max(0, (now - self.lastMeasurement).nanoseconds))
        self.recentBytes = (self.recentBytes + Float(delivered - self.delivered)) * horizon / (horizon + elapsed)
        self.limit = delivered + UInt64(Self.windowMin) + UInt64(self.recentBytes)
        (self.delivered, self.lastMeasurement, self.isOutdated) = (delivered, now, false)
        // The link has been idle, so the pause was too long.
        if undelivered == 0 { self.pauseMilliseconds = 1 }
    }

    /// The system does not announce deliveries, so they are polled while messages are waiting.
    ///
    /// - Returns: when to call `endPause`; nil if that call is already due.
    mutating func beginPause() -> TimeAmount? {
        guard !exchange(&self.isPausing, with: true) else { return nil }
        defer { self.pauseMilliseconds = min(self.pauseMilliseconds * 2, Self.pauseMillisecondsMax) }
        return .milliseconds(Int64(self.pauseMilliseconds))
    }

    mutating func endPause() { (self.isPausing, self.isOutdated) = (false, true) }
}
