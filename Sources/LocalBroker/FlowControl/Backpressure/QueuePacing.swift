import NIOCore

/// Decides whether publishers wait for a connected client whose queue is near its limit.
///
/// Publishers wait for a client that reads at least about as fast as `PublisherFloor` lets them publish, even while
/// that client pauses briefly. Waiting for a slower client would delay other subscribers without saving its messages.
struct QueuePacing {
    typealias Amount = (bytes: Int, count: Int)

    private static let interval: TimeAmount = .milliseconds(500)
    /// A steady client reads at least this many bytes or messages in each interval, or 1/64 of its limit if that is
    /// less.
    private static let steadyAmount: Amount = (bytes: 512 << 10, count: 50)
    private static let pauseMax: TimeAmount = .seconds(5)
    /// Only bulk publishers queue this much within `bulkPauseMax`. Such publishers wait for a client even if its
    /// reading rate is not known yet.
    private static let bulkAmount: Amount = (bytes: 8 << 20, count: 10_000)
    private static let bulkPauseMax: TimeAmount = .seconds(2)

    /// Whether publishers should wait, as of the last update.
    private(set) var isSlowing: Bool = false
    /// The queue length above which backpressure applies, even if the queue is not full. It follows a shrinking queue
    /// down, so that a client that is catching up on its offline backlog causes no backpressure. It is 0 once the queue
    /// has been short.
    private var ceiling: Int = .max
    private var wasShort: Bool = true
    private var waitsUntil: NIODeadline = .distantPast
    private var sample: (taken: Amount, at: NIODeadline) = ((0, 0), .distantPast)

    @inline(__always)
    mutating func onShortQueue() {
        (self.isSlowing, self.wasShort, self.ceiling) = (false, true, 0)
    }

    /// - Parameter taken: what the client has read since it connected.
    mutating func onLongQueue(
        _ queued: Amount,
        limit: Amount,
        isFull: Bool,
        taken: Amount,
        lastTaken: NIODeadline,
        now: NIODeadline
    ) {
        if exchange(&self.wasShort, with: false) {
            if now - lastTaken < Congestion.idleTimeout { self.waitsUntil = max(self.waitsUntil, now + Self.interval) }
            if queued.bytes >= Self.bulkAmount.bytes || queued.count >= Self.bulkAmount.count {
                self.waitsUntil = max(self.waitsUntil, lastTaken + Self.bulkPauseMax)
            }
            if now >= self.sample.at + Self.interval * 2 { self.sample = (taken, now) }
        }
        if now >= self.sample.at + Self.interval {
            let intervals = Int((now - self.sample.at).nanoseconds / Self.interval.nanoseconds)
            let isSteady: Bool =
                (taken.count - self.sample.taken.count) / intervals
                >= min(Self.steadyAmount.count, max(1, limit.count / 64))
                || (taken.bytes - self.sample.taken.bytes) / intervals
                    >= min(Self.steadyAmount.bytes, max(1, limit.bytes / 64))
            if isSteady { self.waitsUntil = now + Self.pauseMax }
            self.sample = (taken, now)
        }
        self.ceiling = min(self.ceiling, queued.count + queued.count / 16)
        self.isSlowing = now < self.waitsUntil && (queued.count > self.ceiling || isFull)
    }
}
