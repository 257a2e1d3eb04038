import NIOCore
import Protocol

/// Holds outgoing messages for a while, so that they share network packets and acknowledgements. On a metered link,
/// those cost more than a small message itself.
///
/// With `batch-time`, the first message of a batch waits for that long. Without it, messages wait only while an earlier
/// write is in flight, as in Nagle's algorithm, and for at most one round trip. A lone message then leaves at once.
///
/// The batch comes before `OutgoingFlow`, so its messages keep their order, and no timeout or rate limit counts them.
/// They are in flight for the local broker, which keeps them until the remote broker has acknowledged them.
struct MessageBatch {
    /// A larger batch would save next to nothing. It is also half of the smallest queue that the local broker allows.
    private static let bytesMax: Int = 32 << 10
    /// A local read of this size fills several packets by itself.
    private static let burstBytes: Int = 16 << 10
    /// On a fast network, a longer wait than the round trip saves CPU time.
    private static let roundTrips: ClosedRange<TimeAmount> = .milliseconds(5) ... .seconds(1)

    /// When the batch must be sent at the latest; the distant future if it is empty.
    private(set) var deadline: NIODeadline = .distantFuture
    /// How far the output may run ahead of the socket. A whole batch must fit, so that it leaves in one write.
    let unwrittenMax: Int
    private let batchTime: TimeAmount
    private let roundTrip: TimeAmount
    private let bytesMax: Int
    private let urgent: TopicMap?
    private var topic: [UInt8] = []
    private var messages: HeldMessages = HeldMessages()
    private var arrivals: [NIODeadline] = []
    /// How many of the messages occupy the local broker's window.
    private var windowSlots: Int = 0
    /// Until when the latest write counts as in flight, if it has no acknowledgement to show that.
    private var busyUntil: NIODeadline = .distantPast

    init(plan: BridgePlan, setup: SpliceSetup) {
        self.batchTime = TimeAmount(plan.configuration.batchTime)
        self.roundTrip =
            setup.roundTrip.map { min(max($0, Self.roundTrips.lowerBound), Self.roundTrips.upperBound) } ?? .zero
        self.unwrittenMax = self.batchTime == .zero ? RemoteOutput.unwrittenMax : 2 * Self.bytesMax
        // A batch counts towards the queue's size, and must not make the queue drop messages.
        let queueBytes: Int = plan.configuration.queueBytes.flatMap { $0 > 0 ? $0 : nil } ?? .max
        self.bytesMax = min(self.unwrittenMax, Self.bytesMax, queueBytes / 4)
        self.urgent = plan.rules.urgent
    }

    var isEmpty: Bool { self.arrivals.isEmpty }

    /// Whether the messages of a local read join the batch. A burst or backlog does not, which saves copying it.
    func accepts(readOf bytes: Int, inFlight: Int, now: NIODeadline) -> Bool {
        guard bytes < min(self.bytesMax, Self.burstBytes), max(self.batchTime, self.roundTrip) > .zero else {
            return false
        }
        return !self.isEmpty || self.batchTime > .zero || inFlight > 0 || now < self.busyUntil
    }

    mutating func append(_ view: PublishView, _ frame: Frame, in bytes: RawSpan, inFlight: Int, now: NIODeadline) {
        if self.isEmpty {
            self.deadline =
                self.batchTime > .zero ? now + self.batchTime : inFlight > 0 ? now + self.roundTrip : self.busyUntil
        }
        self.messages.append(frame, in: bytes)
        self.arrivals.append(now)
        if view.qos != .atMostOnce { self.windowSlots += 1 }
        // The interval is rounded up, and the message has yet to reach its subscribers.
        let expires: Bool = view.messageExpiryInterval.map { now + .seconds(Int64($0) - 1) <= self.deadline } ?? false
        let isUrgent: Bool = self.urgent?.map(bytes.extracting(view.topic), into: &self.topic) != nil
        if expires || isUrgent || view.dup || self.messages.byteCount >= self.bytesMax { self.deadline = now }
    }

    func isDue(inFlight: Int, window: Int, now: NIODeadline) -> Bool {
        guard !self.isEmpty else { return false }
        let isLinkIdle: Bool = self.batchTime == .zero && inFlight == 0 && now >= self.busyUntil
        return now >= self.deadline || isLinkIdle || inFlight + self.windowSlots >= window
    }

    /// Messages have been passed on, whether or not they were in the batch.
    mutating func onSent(inFlight: Int, now: NIODeadline) {
        self.busyUntil = inFlight == 0 ? now + self.roundTrip : .distantPast
    }

    /// Passes the messages on, with their expiry intervals reduced by the wait. [MQTT-3.3.2-6]
    mutating func release(to flow: inout OutgoingFlow, isPaused: Bool, _ effects: inout SpliceEffects) {
        guard !self.isEmpty else { return }
        let packets: ByteBuffer = self.messages.packets
        let bytes: RawSpan = packets.readableBytesSpan
        var offset: Int = 0
        for arrival in self.arrivals {
            // These packets were parsed when they arrived.
            guard let frame = try? FrameScanner.next(in: bytes, from: offset, maximumPacketSize: .max),
                var view = try? PublishView(frame: frame, in: bytes, version: .v5, from: .server)
            else { preconditionFailure("a batch holds only valid PUBLISH packets") }
            let waited: UInt32 = UInt32(clamping: (effects.now - arrival).nanoseconds / 1_000_000_000)
            view.messageExpiryInterval = view.messageExpiryInterval.map { $0 - min($0, waited) }
            flow.onPublish(view, frame, in: bytes, isPaused: isPaused, &effects)
            offset = frame.end
        }
        (self.messages, self.windowSlots, self.deadline) = (HeldMessages(), 0, .distantFuture)
        self.arrivals.removeAll(keepingCapacity: true)
        self.onSent(inFlight: flow.handshakes.count, now: effects.now)
    }
}
