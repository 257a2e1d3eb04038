import DunlinClusterTypes
import NIOCore
import Protocol

/// A QoS 1 or 2 message that could not be accepted when it arrived.
final class UnroutedMessage {
    let packet: PublishedPacket
    let topicHash: UInt64
    let refusal: Delivery.Refusal
    /// Empty if there was no room for the message, so that its client must retransmit it.
    private var record = ByteBuffer()

    init(_ message: MessageView, _ packet: PublishedPacket, _ refusal: Delivery.Refusal, hasRecord: Bool) {
        self.packet = packet
        self.topicHash = StableHash.hash(message.topic)
        self.refusal = refusal
        if hasRecord { MessageRecord.append(message, qos: message.qos, to: &self.record) }
    }

    var hasRecord: Bool { self.record.readableBytes > 0 }
    var byteCount: Int { self.record.capacity }

    /// Returns nil if the message was not kept. The view is valid only within `body`.
    func withMessage<Result>(_ body: (MessageView) -> Result) -> Result? {
        self.record.withUnsafeReadableBytes { MessageRecord.read($0).map(body) }
    }
}

/// The messages of one connection that wait for the end of a fault.
///
/// Owned by the shard's event loop.
final class DelayedMessages {
    private static let bytesMax: Int = 1 << 20

    /// When the delay began, or when a delayed message last made progress.
    var lastProgress: NIODeadline
    var timer = BackoffTimer()
    /// The peers' confirmations that PUBREC packets wait for, while a retry has taken those packets out of their queue.
    var receiptsInRetry: [PeerPromise] = []
    private(set) var unrouted: [UnroutedMessage] = []
    private(set) var packetIDs = PacketIDSet()
    /// Why the first message on each topic waits, by the topic's hash. Later ones must not overtake it.
    private(set) var topics: [UInt64: Delivery.Refusal] = [:]
    private var byteCount: Int = 0

    init(now: NIODeadline) {
        self.lastProgress = now
    }

    /// The first message always has room, so that every client can make progress.
    func hasRoom(isMemoryShort: Bool) -> Bool {
        self.unrouted.isEmpty || !isMemoryShort && self.byteCount < Self.bytesMax
    }

    func add(_ message: UnroutedMessage) {
        self.unrouted.append(message)
        if self.topics[message.topicHash] == nil { self.topics[message.topicHash] = message.refusal }
        _ = self.packetIDs.insert(message.packet.packetID)
        self.byteCount += message.byteCount
    }

    func takeAll() -> [UnroutedMessage] {
        (self.packetIDs, self.topics, self.byteCount) = (PacketIDSet(), [:], 0)
        return exchange(&self.unrouted, with: [])
    }
}

@available(*, unavailable)
extension DelayedMessages: Sendable {}
