import NIOCore
import Protocol

/// The application's hooks as one client meets them, and what they are being asked about. Owned by the connection's event loop.
final class ClientHooks {
    let publish: PublishHook?
    let subscribe: (@Sendable (inout Subscription, ClientInfo) async throws -> SubscribeVerdict)?
    let unsubscribe: (@Sendable (String, ClientInfo) async throws -> SubscribeVerdict)?
    let timeout: TimeAmount

    /// Messages that are collected for the publish hook, or are with it.
    @exclusivity(unchecked) var review: PublishReview?
    /// A task asks a hook. All packets of the client wait, except acknowledgements.
    @exclusivity(unchecked) var isRunning = false
    /// The connection is stalled for this, and for no other reason.
    var hasStalled = false
    /// Bytes of the client wait unread behind what the hook is asked about.
    var hasHeldBack = false

    /// Whether packets must wait so as to overtake none.
    var isBusy: Bool { self.isRunning || self.review != nil }

    /// Nil if there are no hooks.
    init?(_ hooks: BrokerHooks) {
        guard !hooks.isEmpty else { return nil }
        self.publish = hooks.publish
        self.subscribe = hooks.subscribe
        self.unsubscribe = hooks.unsubscribe
        self.timeout = .seconds(Int64(max(1, hooks.timeoutSeconds)))
    }
}

@available(*, unavailable)
extension ClientHooks: Sendable {}

/// What the acknowledgement of a PUBLISH depends on, whatever becomes of the message.
struct PublishedPacket: Sendable {
    /// As the publisher sent it.
    var qos: QoS
    /// 0 at QoS 0.
    var packetID: UInt16
    /// The client may have sent it before, according to the DUP flag or the message's `ReceiptFingerprints`.
    var isRepeated: Bool

    init(_ publish: PublishView) {
        self.qos = publish.qos
        self.packetID = publish.packetID
        self.isRepeated = publish.dup
    }
}

/// The messages that a task asks the publish hook about: the PUBLISH packets of one read, in their order. Owned by the
/// connection's event loop; the task has copies.
final class PublishReview {
    /// With so many bytes no further message is added.
    static let bytesMax = 64 * 1024

    struct Entry: Sendable {
        var packet: PublishedPacket
        /// False for a topic that the hook is not asked about. Such a message waits only because of those before it.
        var isAsked: Bool
        /// Where its `MessageRecord` lies in `records`.
        var record: Range<Int>
    }

    /// By the broker's clock, in milliseconds. Expiry intervals begin here.
    let arrival: UInt64
    @exclusivity(unchecked) private(set) var entries: [Entry] = []
    @exclusivity(unchecked) private(set) var records = ByteBuffer()
    /// How many of the entries are QoS 2 messages, and their identifiers.
    private(set) var receipts = PacketIDSet()
    /// Held by its task, which ends even if nobody takes the verdicts.
    weak var series: HookSeries<Judgement>?
    /// What has been judged is not published yet, as the publisher must wait.
    var isPaused = false
    @exclusivity(unchecked) private var outcomes = CircularBuffer<HookSeries<Judgement>.Outcome>(initialCapacity: 1)
    @exclusivity(unchecked) private var settledCount = 0

    init(arrival: UInt64) {
        self.arrival = arrival
    }

    /// Adds a message. False if it must wait: as there are enough, or as it repeats one of them.
    func add(_ message: MessageView, _ packet: PublishedPacket, isAsked: Bool) -> Bool {
        guard self.records.readableBytes < Self.bytesMax,
            packet.qos != .exactlyOnce || self.receipts.insert(packet.packetID)
        else { return false }
        let start = self.records.writerIndex
        MessageRecord.append(message, qos: message.qos, to: &self.records)
        self.entries.append(Entry(packet: packet, isAsked: isAsked, record: start..<self.records.writerIndex))
        return true
    }

    func add(_ outcomes: [HookSeries<Judgement>.Outcome]) {
        self.outcomes.append(contentsOf: outcomes)
    }

    /// Whether a message is judged and waits to be published.
    var hasNext: Bool { !self.outcomes.isEmpty }
    /// Whether all messages were taken out.
    var isDone: Bool { self.settledCount == self.entries.count }

    /// Takes out the next message that has been judged.
    func next() -> (PublishedPacket, HookSeries<Judgement>.Outcome)? {
        guard let outcome = self.outcomes.popFirst() else { return nil }
        defer { self.settledCount += 1 }
        return (self.entries[self.settledCount].packet, outcome)
    }
}

@available(*, unavailable)
extension PublishReview: Sendable {}
