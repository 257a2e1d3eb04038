import NIOCore

/// Limits how much of a backlog is undelivered on a connection, so that a reply such as PINGRESP does not wait behind
/// it. The type does no I/O and reads no clock.
///
/// The *window* is the number of bytes that the link delivers in one second plus two round trips. One round trip of
/// data is in transit and delays nothing. The other round trip lets the window more than double in each round trip, so
/// that it keeps up with TCP's slow start. Progress is measured by TCP's acknowledgements and not by MQTT's, so a
/// client that acknowledges messages in large batches is not slowed down.
///
/// After a lost segment, TCP's acknowledgement stands still and then covers several seconds of traffic at once. That
/// would look like a faster link, and the enlarged window would cause the next loss. Bytes that arrive behind a lost
/// segment therefore count toward the speed when they arrive, although they free the window only after the repair.
///
/// Queued and retained messages are *paced*: they use up the window. Replies and live QoS 0 messages are sent without
/// asking, so they must not use it up, or they could starve QoS 1 and 2. Instead, all delivered bytes free the window,
/// and paced messages wait only if they alone exceed the link's speed. While they do wait, delivered bytes count half.
/// A backlog thus gets at least half of the link, and replies stay prompt unless QoS 0 needs more than the other half.
struct SendPacer {
    struct LinkState {
        /// The written bytes that the client's TCP stack has not acknowledged.
        var undelivered: Int
        /// The part of `undelivered` that has arrived behind a lost segment.
        var outOfOrder: Int
        var minimumRoundTrip: TimeAmount
    }

    /// The smallest window. It exceeds two TCP segments, so the receiver acknowledges it without delay.
    static var windowMin: Int { 4096 }
    /// The upper bound for the round trip. A longer time is assumed to come from a full buffer rather than from
    /// distance.
    private static var roundTripSecondsMax: Float { 2 }
    private static var pauseMicrosecondsMin: UInt32 { 1000 }
    private static var pauseMicrosecondsMax: UInt32 { 500_000 }

    /// How many more paced bytes may be sent. It is negative after a message that was larger than the remaining room.
    private(set) var room: Int = Self.windowMin
    private var window: Int = Self.windowMin
    private(set) var lastMeasurement: NIODeadline
    /// The bytes that were delivered since the connection began.
    private var delivered: UInt64 = 0
    /// The undelivered bytes that `bytesPerSecond` includes already, because they arrived out of order.
    private var countedEarly: UInt32 = 0
    /// A moving average over about one second.
    private var bytesPerSecond: Float = 0
    /// The highest `bytesPerSecond` that has shortened the pause since the link was last idle.
    private var peakBytesPerSecond: Float = 0
    private var roundTripSeconds: Float = Self.roundTripSecondsMax
    private var pauseMicroseconds: UInt32 = Self.pauseMicrosecondsMin
    private var isPausing: Bool = false
    /// Paced messages have had to wait since the last measurement.
    private var hasPaused: Bool = false
    /// Bytes were written, or a pause has ended, since the last measurement.
    private(set) var isOutdated: Bool = true

    init(now: NIODeadline) {
        self.lastMeasurement = now
    }

    /// The paced bytes that count as undelivered.
    var pacedBytes: Int { self.window - self.room }

    /// Whether paced messages are less than half of the undelivered bytes. The parameters are those of `onMeasured`.
    func isMostlyUnpaced(written: UInt64, buffered: Int) -> Bool {
        self.pacedBytes < (Int(clamping: written - self.delivered) + buffered) / 2
    }

    @inline(__always)
    mutating func onPaced(bytes: Int) { self.room &-= bytes }

    mutating func onWritten() { self.isOutdated = true }

    /// - Parameters:
    ///   - written: the bytes that were written since the connection began.
    ///   - buffered: the bytes that are not written yet.
    ///   - link: nil if the transport does not report its state, which makes the window unlimited.
    mutating func onMeasured(
        written: UInt64,
        buffered: Int,
        link: LinkState?,
        now: NIODeadline
    ) {
        // With TLS, the undelivered bytes include overhead that `written` lacks.
        let delivered = max(self.delivered, written - min(written, UInt64(link?.undelivered ?? 0)))
        let progress = Int(clamping: delivered - self.delivered)
        let freed = self.hasPaused ? progress / 2 : progress
        let paced = min(max(0, self.pacedBytes - freed), Int(clamping: written - delivered) + buffered)
        if let link {
            let isIdle = link.undelivered == 0
            // If a lost segment held up the window, an idle link is no sign that the window is too small.
            let isUnderused = isIdle && self.countedEarly == 0
            let arrived = self.countArrivals(progress: progress, outOfOrder: link.outOfOrder)
            self.updateRoundTrip(link.minimumRoundTrip, isIdle: isIdle)
            self.updateSpeed(arrived: arrived, elapsed: now - self.lastMeasurement, isUnderused: isUnderused)
            self.window = Self.windowMin + Int(self.bytesPerSecond * (1 + 2 * self.roundTripSeconds))
        } else {
            self.window = .max
        }
        self.room = self.window - paced
        (self.delivered, self.lastMeasurement) = (delivered, now)
        (self.isOutdated, self.hasPaused) = (false, self.isPausing)
    }

    private mutating func updateRoundTrip(_ minimum: TimeAmount, isIdle: Bool) {
        // The estimate may rise only while the link is idle, because during a long backlog the kernel's minimum
        // includes the delay that the window itself causes.
        let limit = isIdle ? Self.roundTripSecondsMax : self.roundTripSeconds
        self.roundTripSeconds = min(Self.seconds(minimum), limit)
    }

    /// Returns the bytes that have reached the client since the last measurement, in any order.
    private mutating func countArrivals(progress: Int, outOfOrder: Int) -> Int {
        let counted = Int(self.countedEarly)
        let arrived = max(0, progress + outOfOrder - counted)
        self.countedEarly = UInt32(clamping: counted + arrived - progress)
        return arrived
    }

    private mutating func updateSpeed(arrived: Int, elapsed: TimeAmount, isUnderused: Bool) {
        // An idle link could have carried more, so extra progress is assumed, to catch up with TCP's larger initial
        // window.
        let bytes = Float(arrived) + Float(isUnderused && self.hasPaused ? min(arrived, Self.windowMin) : 0)
        self.bytesPerSecond = (self.bytesPerSecond + bytes) / (1 + Self.seconds(elapsed))
        // Poll sooner if the link is idle or the speed is rising. The window is then the bottleneck, and a late poll
        // would leave the link unused.
        guard isUnderused || self.bytesPerSecond > self.peakBytesPerSecond * 17 / 16 else { return }
        self.peakBytesPerSecond = self.bytesPerSecond
        self.pauseMicroseconds = max(Self.pauseMicrosecondsMin, isUnderused ? 0 : self.pauseMicroseconds / 4)
    }

    private static func seconds(_ time: TimeAmount) -> Float { Float(max(0, time.nanoseconds)) / 1e9 }

    /// The kernel does not signal when TCP has delivered bytes, so the socket is polled while messages are waiting.
    /// Each pause is an eighth longer than the last, so polling adds about an eighth to the wait.
    ///
    /// - Returns: when to call `endPause`; nil if a pause is already in progress.
    mutating func beginPause() -> TimeAmount? {
        guard !exchange(&self.isPausing, with: true) else { return nil }
        self.hasPaused = true
        defer { self.pauseMicroseconds = min(self.pauseMicroseconds * 9 / 8, Self.pauseMicrosecondsMax) }
        return .microseconds(Int64(self.pauseMicroseconds))
    }

    mutating func endPause() { (self.isPausing, self.isOutdated) = (false, true) }
}
