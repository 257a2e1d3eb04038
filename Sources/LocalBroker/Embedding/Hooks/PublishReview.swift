import NIOCore
import Protocol
import Support

/// The fields needed to acknowledge a PUBLISH, whatever happens to the message.
struct PublishedPacket: Sendable {
    /// The QoS that the publisher used.
    var qos: QoS
    /// 0 at QoS 0.
    var packetID: UInt16
    /// Whether the client may have sent the message before, according to the DUP flag or its `ReceiptFingerprints`.
    var isRepeated: Bool

    init(_ publish: PublishView) {
        self.qos = publish.qos
        self.packetID = publish.packetID
        self.isRepeated = publish.dup
    }
}

/// A batch of messages for the publish hook: the PUBLISH packets of one read, in order. Owned by the connection's event
/// loop; the hook's task works on copies.
final class PublishReview {
    /// The size at which a batch accepts no more messages.
    static let bytesMax = 64 * 1024

    struct Entry: Sendable {
        var packet: PublishedPacket
        /// False if the hook does not intercept the topic. Such a message is in the batch only to preserve the order.
        var isIntercepted: Bool
        /// The range of the message's `MessageRecord` in `records`.
        var record: Range<Int>
    }

    /// The arrival time on the broker's clock, in milliseconds. Expiry intervals start here.
    let arrival: UInt64
    @exclusivity(unchecked) private(set) var entries: [Entry] = []
    @exclusivity(unchecked) private(set) var records = ByteBuffer()
    /// The packet identifiers of the batch's QoS 2 messages.
    private(set) var receipts = PacketIDSet()
    /// The hook calls for this batch. The reference is weak because their task retains them, and that task ends even if
    /// the verdicts are never collected.
    weak var series: HookSeries<HookDecision>?
    /// Whether backpressure on the publisher is delaying messages that already have a verdict.
    var isPaused = false
    @exclusivity(unchecked) private var outcomes = CircularBuffer<HookSeries<HookDecision>.Outcome>(initialCapacity: 1)
    @exclusivity(unchecked) private var settledCount = 0

    init(arrival: UInt64) {
        self.arrival = arrival
    }

    /// Adds a message. Returns false if it must wait, because the batch is full or it duplicates a QoS 2 message in it.
    func add(_ message: MessageView, _ packet: PublishedPacket, isIntercepted: Bool) -> Bool {
        guard self.records.readableBytes < Self.bytesMax,
            packet.qos != .exactlyOnce || self.receipts.insert(packet.packetID)
        else { return false }
        let start = self.records.writerIndex
        MessageRecord.append(message, qos: message.qos, to: &self.records)
        self.entries.append(
            Entry(packet: packet, isIntercepted: isIntercepted, record: start..<self.records.writerIndex)
        )
        return true
    }

    func add(_ outcomes: [HookSeries<HookDecision>.Outcome]) {
        self.outcomes.append(contentsOf: outcomes)
    }

    /// Whether a message has a verdict and is waiting to be published.
    var hasNext: Bool { !self.outcomes.isEmpty }
    /// Whether `next()` has returned every message.
    var isDone: Bool { self.settledCount == self.entries.count }

    /// Removes and returns the next message that has a verdict.
    func next() -> (PublishedPacket, HookSeries<HookDecision>.Outcome)? {
        guard let outcome = self.outcomes.popFirst() else { return nil }
        defer { self.settledCount += 1 }
        return (self.entries[self.settledCount].packet, outcome)
    }
}

@available(*, unavailable)
extension PublishReview: Sendable {}
