import NIOCore
import Protocol
import Synchronization

/// Routes messages from their publishers to their receivers: connections, session queues, other shards and peers.
///
/// Each shard has one `Delivery`. The publisher's shard matches the topic in the routing table, which all shards share.
/// A *route* leads to a session, a peer or a share group. A *receiver* (`CrossShardBuffer.Receiver`) is a session or
/// peer together with the QoS and options that apply to it. Only a session's own shard may touch the session, so a
/// message for another shard is posted to it together with its receivers, and is not matched again there.
///
/// ```text
/// publish: assign an identity, retain, match the topic
///   share group                choose one member, which is a session or a peer
///   session on this shard      deliver
///   session on another shard   CrossShardBuffer, posted at the end of the tick --> deliverPosted --> deliver
///   peer                       PeerOutlet on the link shard --> link --> the peer matches for its own clients
///
/// deliver: check permissions and duplicates
///   QoS 0                      normally straight into the connection's send buffer
///   QoS 1 or 2                 into the session's queue, and the journal if the session is stored;
///                              sent at once if the client's window has room
/// ```
///
/// The rules are:
///
/// - A session gets one copy of a message, however many of its ordinary subscriptions match. So does a peer. Each share
///   group is served separately.
/// - A publisher's messages reach each session in order, because mailboxes, links and the fan-out queue are all first
///   in, first out. A QoS 0 message can then overtake those that wait in the session's queue.
/// - A message from a peer goes only to this node's clients. The exception is a message for a share group that has no
///   member left here.
/// - A `MessageView` points into a buffer that is valid only during the call, so anything that keeps it must copy it.
///   A large payload is copied once, and then shared (`SharedPayload`).
///
/// Delivery never blocks. It collects its requirements in the `PublishContext`, and `publish` returns them:
///
/// - If a stored session or a peer's persistent session receives the message at QoS 1 or 2, the acknowledgement must
///   wait for storage (`ShardJournal`) or for that peer (`PeerPromise`).
/// - If a receiver or a link cannot keep up, the publisher is stalled (`StallReason`). If a queue is full anyway, its
///   `QueueFullPolicy` decides which message is dropped.
/// - If a message has very many receivers, it waits in the fan-out queue and is delivered in turns (`FanOut`).
///
/// The fields for the *current message* are scratch space that is reused for every message. A publish must therefore
/// not start another one in the middle of its deliveries, which is why connections are flushed only afterwards.
///
/// Owned by its shard's event loop.
final class Delivery {
    let shard: Shard
    let shared: BrokerShared
    /// A copy of `shared.pressure`. Reading that property would retain and release the table for every message.
    let pressure: PressureTable
    let reader: RoutingReader
    let sessions: SessionTable

    /// The peers' outlets; only on the link loop's shard.
    @exclusivity(unchecked) var outlets: [PeerOutlet?] = []

    // The current message.

    @exclusivity(unchecked) var matches = RouteMatches()
    var receivers: [CrossShardBuffer.Receiver] = []
    /// See `UnstoredDelivery`. Valid only with `PublishContext.hasOmissions`.
    var omitted: Set<SubscriberID> = []
    /// The further subscription identifiers of the receivers, as linked lists that start at
    /// `CrossShardBuffer.Receiver.furtherIdentifiers`.
    var joinedIdentifiers: [(identifier: UInt32, next: UInt32)] = []
    /// The peers that get the message for one of their group members, each with the group's number.
    @exclusivity(unchecked) var remoteShares: [(receiver: CrossShardBuffer.Receiver, group: UInt32)] = []
    @exclusivity(unchecked) var publishSerial: UInt64 = 0
    /// The number and the record under which the message is stored; 0 until a stored session gets it. A message
    /// with a shared payload has them in `RecentRecords` instead.
    @exclusivity(unchecked) var storedMessage: UInt64 = 0
    @exclusivity(unchecked) private var record: [UInt8]?
    @exclusivity(unchecked) private var recordScratch = ByteBuffer()
    @exclusivity(unchecked) var template = PublishTemplate()
    /// The message's origin field, if this node has written it.
    @exclusivity(unchecked) var originBytes = ByteBuffer()
    /// The identity of the last message that was published on this shard.
    @exclusivity(unchecked) private var lastID: MessageID
    /// Set once, before clients are accepted, so it needs no exclusivity check.
    @exclusivity(unchecked) var recorder: ReplayRecorder?
    let isSparkplugAware: Bool
    /// Nil unless messages get a default expiry or a stamp.
    let ingress: Ingress?

    // Deferred work.

    /// Messages with many receivers, in order of arrival.
    @exclusivity(unchecked) var fanOuts = CircularBuffer<FanOut>(initialCapacity: 1)
    /// Deliveries that wait in `fanOuts`. Large messages count several times.
    var fanOutWork = 0
    /// The number of the last message in the fan-out queue.
    var lastFanOut: UInt64 = 0
    /// Deliveries in this tick of messages with many receivers.
    var tickWork = 0
    /// The last second in which a message had to be buffered for a client that does not keep up.
    var lastStuckSecond = Int.min
    @exclusivity(unchecked) private var crossShardBuffers: [CrossShardBuffer]
    /// Exempt from the exclusivity check like `crossShardBuffers`: only the record encoder runs while it is being
    /// changed.
    @exclusivity(unchecked) var peerEncoder: PeerEncoder = PeerEncoder()
    @exclusivity(unchecked) private(set) var touchedBuffers: UInt64 = 0

    // The embedding application.

    var local = LocalPublishing()
    let sharedBatch: SharedFeedBatch = SharedFeedBatch()

    // Share groups.

    @exclusivity(unchecked) var shareChooser: ShareChooser
    /// Spreads the jobs of offline members over all nodes.
    var jobChooser = ShareChooser(strategy: .roundRobin, start: 0)
    /// Groups that had connected members here when the last process of this broker ended.
    var groupsServedBefore: Set<FilterKey> = []
    /// Nil unless this broker is a promoted replica.
    var replicatedShares: ReplicatedShares?
    /// See `OutboxRouter.onUnassigned`.
    var keepUnassigned: ((ByteBuffer) -> Bool)?

    /// Nil if the application has no delivery hook.
    let hook: DeliveryHook?
    /// The topics of the publish hook, kept here so that checking a message needs no reference counting.
    let hookTopics: HookTopics

    init(_ shard: Shard) {
        self.shard = shard
        self.shared = shard.shared
        self.ingress = Ingress(shard.shared.configuration)
        self.pressure = shard.shared.pressure
        self.reader = shard.reader
        self.sessions = shard.sessions
        self.isSparkplugAware = shard.configuration.isSparkplugAware
        self.lastID = MessageID(stream: shard.shared.firstStream + UInt64(shard.index), sequence: 0)
        self.crossShardBuffers = Array(repeating: CrossShardBuffer(), count: shard.shared.shardCount)
        self.shareChooser = ShareChooser(strategy: shard.configuration.shareStrategy, start: shard.index)
        self.hook = DeliveryHook(shard.shared.configuration.hooks)
        self.hookTopics = shard.shared.configuration.hooks.publish?.topics ?? HookTopics([])
        self.replicatedShares = shard.shared.configuration.promotion == nil ? nil : ReplicatedShares()
    }

    // MARK: The current message

    @inline(__always)
    func beginMessage() {
        self.template.reset()
        self.storedMessage = 0
        if let hook { hook.beginMessage() }
    }

    /// Gives an identity to a message that is published on this node, if it needs one.
    @inline(__always)
    func identify(_ message: inout MessageView) {
        guard message.qos != .atMostOnce, self.shared.reconciliation.isEnabled.load(ordering: .relaxed) else { return }
        guard !message.id.isWill else { return }
        self.lastID.sequence &+= 1
        message.id = self.lastID
    }

    /// The number under which the current message is stored for a session. The shard's sessions share one number. A
    /// session whose queue already has that number or a higher one gets a new number, because numbers must increase
    /// within a queue.
    @inline(__always)
    func storedNumber(of message: MessageView, for session: Session) -> UInt64 {
        guard message.sharedPayload == nil else { return self.storedNumber(ofShared: message, for: session) }
        if self.storedMessage == 0 { self.record = nil }
        if self.storedMessage <= session.state.queue.lastMessage {
            self.storedMessage = self.shard.journal.nextMessage(behind: session.state.queue.lastMessage)
        }
        return self.storedMessage
    }

    @inline(never)
    private func storedNumber(ofShared message: MessageView, for session: Session) -> UInt64 {
        self.recordScratch.clear()
        let shared: SharedPayload? = MessageRecord.appendHead(of: message, qos: message.qos, to: &self.recordScratch)
        defer { withExtendedLifetime(shared) {} }
        return self.recordScratch.withUnsafeReadableBytes {
            self.shard.number(RecordView($0, payload: shared), behind: session.state.queue.lastMessage)
        }
    }

    /// The current message as it is stored, directly after `storedNumber`.
    func storedRecord(of message: MessageView) -> [UInt8] {
        if message.sharedPayload != nil {
            guard let record: [UInt8] = self.shard.recentRecords.latest?.record else {
                preconditionFailure("a message is numbered before it is stored")
            }
            return record
        }
        if let record = self.record { return record }
        self.recordScratch.clear()
        MessageRecord.append(message, qos: message.qos, to: &self.recordScratch)
        let record = self.recordScratch.withUnsafeReadableBytes { [UInt8]($0) }
        if record.count > Connection.flushThreshold { self.recordScratch = ByteBuffer() }
        self.record = record
        return record
    }

    // MARK: Work

    /// After this many deliveries in a tick, a publisher waits for its next turn. One read may hold hundreds of
    /// messages, each with thousands of receivers.
    static let workMax = 16 * 1024

    /// Counts a message with many receivers.
    func noteWork(_ receivers: Int, _ context: inout PublishContext) {
        self.tickWork += receivers
        if self.tickWork > Self.workMax, context.stall == nil { context.stall = .turn }
    }

    /// Counts a message that was buffered for a client that does not keep up. Allocating memory for it takes much
    /// longer than sending it.
    func noteStuck() {
        self.tickWork += 64
        self.lastStuckSecond = self.shard.now.seconds
    }

    /// Whether the reason for an expired stall still applies, so that another stall must follow.
    func stillApplies(_ reason: StallReason) -> Bool {
        reason == .congestedLink && self.shared.congestedPeers.isAny || reason == .turn && self.isFull
    }

    // MARK: Between shards

    func withCrossShardBuffer(_ shard: Int, _ body: (inout CrossShardBuffer) -> Void) {
        self.touchedBuffers |= 1 << UInt64(shard)
        body(&self.crossShardBuffers[shard])
        self.shard.beginTick()
    }

    func postCrossShardBuffers() {
        let tied = self.shard.journal.takeTie()
        while self.touchedBuffers != 0 {
            let target = self.touchedBuffers.trailingZeroBitCount
            self.touchedBuffers &= self.touchedBuffers - 1
            let tie: StorageTie? = tied.flatMap { $0.shards >> UInt64(target) & 1 == 1 ? $0.tie : nil }
            let forPeers: [PeerRecords] = target == Shard.linkShard ? self.peerEncoder.take() : []
            self.shared.mailboxes[target].post(
                .deliveries(self.crossShardBuffers[target].take(), from: self.shard.index, tie, forPeers: forPeers)
            )
        }
    }
}

@available(*, unavailable)
extension Delivery: Sendable {}
