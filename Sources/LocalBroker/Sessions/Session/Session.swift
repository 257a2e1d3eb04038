import NIOCore
import Protocol

/// A client's subscription.
struct HeldSubscription: Sendable, Equatable {
    var options: SubscriptionOptions
    /// The subscription identifier; 0 for none. [MQTT-3.3.4-3]
    var identifier: UInt32
}

/// The part of a session that outlives its connection. It is transferred when the session changes shards or nodes.
struct SessionState: Sendable {
    var queue = SessionQueue()
    /// Retained messages still to be sent for new subscriptions.
    @OnDemand var retained: RetainedDeliveries
    var retainedCredit: RetainedCredit = RetainedCredit()
    /// The session does not need retransmissions of QoS 2 messages that an earlier process of this broker accepted.
    /// Either that process had the session, or the session is new and does not replace a lost one.
    var needsNoRepeated = false
    /// The session's routes for shared subscriptions are marked offline.
    var isOfflineInGroups = false
    /// Storage records that the peers have the messages of all `received` identifiers.
    var isConfirmationStored = false
    /// The user that the session belongs to. No other user can resume it.
    var userName: UserName?
    /// Keyed by filter, including the `$share/` prefix of a shared subscription.
    var subscriptions: HeldSubscriptions = HeldSubscriptions()
    /// The size of all filters.
    var filterBytes = 0
    var shares = ShareNumbers()
    /// The session was provisional until the current connection resumed it, so its epoch is stored
    /// (`LoadedEpoch.setting`).
    var hasResumeMark: Bool = false
    /// How many seconds the session outlives its connection; `UInt32.max` if it never expires. [MQTT-3.1.2-23]
    var expirySeconds: UInt32 = 0
    /// The packet identifiers of the client's QoS 2 messages that await PUBREL.
    var received = PacketIDSet()
    /// The identifiers in `received` whose messages the peers may lack, such as those that an earlier process received.
    var unconfirmed = PacketIDSet()
    /// The peers' confirmations that were outstanding when the client disconnected; nil if there were none.
    var openReceipts: OpenReceipts?
    /// The number under which the session is stored; 0 if it is not stored.
    var storedNumber: UInt64 = 0
    /// The number of the session's last message whose storing was deferred.
    var lastDeferred: UInt64 = 0
    /// Nil unless the session was recovered from the replica of a failed node.
    var failedPrimary: FailedPrimary?
    /// Since when each subscription has received the peers' QoS 2 messages. Valid only on this node.
    var subscriptionStarts = SubscriptionStarts()
    /// Orders the client's connections across all nodes: each later one has a higher epoch.
    var epoch: UInt64 = 0
    /// Nil unless another node may have a second copy of the session.
    @OnDemand var ledger: SessionLedger?
    /// The deliveries that the client has acknowledged. The history can outlast the ledger, and is then used only for
    /// merging.
    @OnDemand var history: DeliveryHistory?
    var provisional: ProvisionalSession?
    /// Identifies the messages of `received`. Nil until the client publishes at QoS 2.
    var fingerprints: ReceiptFingerprints?
    @OnDemand var occasional: Occasional

    // MARK: Access without copies

    var hasLedger: Bool { self._ledger.isAllocated }
    var hasHistory: Bool { self._history.isAllocated }

    @inline(__always)
    func readLedger<Result>(_ body: (SessionLedger) -> Result) -> Result? { self._ledger.read(body) }

    @inline(__always)
    func readHistory<Result>(_ body: (DeliveryHistory) -> Result) -> Result? { self._history.read(body) }

    @inline(__always)
    mutating func modifyLedger<Result>(_ body: (inout SessionLedger) -> Result) -> Result? { self._ledger.modify(body) }

    @inline(__always)
    mutating func modifyHistory<Result>(_ body: (inout DeliveryHistory) -> Result) -> Result? {
        self._history.modify(body)
    }
}

/// A client's session. Owned by the event loop of the shard that holds it.
///
/// Its size determines how many offline sessions a node can hold. Here and in `SessionState`, flags therefore fill the
/// padding after other fields, and large fields that are usually empty are `OnDemand`.
final class Session {
    enum Phase {
        /// The session's state is in transit from another shard or node. Messages are queued, and the connection waits
        /// for CONNACK.
        case arriving
        /// The session's state is complete. CONNACK waits until the will is stored and replicated, and earlier wills
        /// are delivered.
        case joining
        case present
        /// The session is ending, or moving to another shard or node. Messages are queued and move with it.
        case departing
    }

    // The fields that every delivery uses, kept close together. See `Connection`.

    var phase: Phase
    /// Whether this is the local session of one of this cluster's bridges.
    let isBridge: Bool
    /// False once it is known that no retained messages are waiting to be sent. Live messages check only this flag. It
    /// needs no exclusivity check, because every access is a single load or store.
    @exclusivity(unchecked) var mayBeReplaying: Bool = true
    /// `followsReplay` is set if the connection subscribes to topics of `--failover-replay`. `lastDelivered` is the
    /// last message of the current stream that the connection was given. Every access is a single load or store.
    @exclusivity(unchecked) var followsReplay: Bool = false
    /// It is here only because it fits the padding.
    var timerReach = TimerReach()
    @exclusivity(unchecked) var lastDelivered: MessageID = .absent
    /// The client's connection; nil while it is offline. Every access is a single load or store.
    @exclusivity(unchecked) var connection: Connection?
    /// The serial number of the last publish that reached this session, and the index of the session's receiver for it.
    /// Together they let overlapping subscriptions share one delivery.
    var lastPublish: UInt64 = 0
    var lastReceiver = 0
    /// How many QoS 1 and 2 messages may be in flight to the client.
    var window = 0
    @exclusivity(unchecked) var readable = ReadableTopics.unknown
    /// The position of the session's newest entry in the shard's `RecentAcknowledgements`, or 0. Every access is a
    /// single load or store.
    @exclusivity(unchecked) var lastAcknowledgement: UInt64 = 0
    /// Needs no exclusivity check, because its methods touch nothing else.
    @exclusivity(unchecked) var roundTrip: RoundTripEstimate = RoundTripEstimate()
    /// Nothing is sent until `JobDispatcher` has moved the jobs that the client may no longer read.
    @exclusivity(unchecked) var pausesForJobs: Bool = false
    /// Routes have referred to the session's slot, so a delivery may still be in transit after they are removed.
    @exclusivity(unchecked) var wasSubscribed = false
    var isReadingTail = false
    let slot: UInt32
    @exclusivity(unchecked) var state = SessionState()

    // All other fields.

    let clientID: ClientID
    let location: SessionShardMap.Location
    /// The session is a subscription of the application, and its messages go here.
    var feed: FeedOutlet?
    /// Set if `isBridge` and the session has a slot.
    var bridge: BridgeSession?
    /// The listener of the last connection; nil if the session was restored or has migrated since.
    var listener: ListenerContext?
    /// The last connection's will, during its Will Delay Interval. [MQTT-3.1.3-9]
    @OnDemand var delayedWill: StoredWill?
    /// When the delayed will would be due if it were not postponed because its client's node may still be alive. If the
    /// client connects here after that time, the will is published at once.
    var heldWillDue = NIODeadline.distantFuture
    var storedWill = WillStore.Record()
    /// The client was connected to an earlier process, and the database has no wills at all, as in a restored backup.
    var mayLackWill: Bool = false
    /// The session came from another node and is not stored here yet.
    var isUnstored = false
    /// The session has just received its stored number, so none of its messages are stored yet.
    var isNumberedOnArrival: Bool = false
    /// Another copy of the session is being claimed from another node, to be merged into this one.
    var isMerging = false
    var origin: SessionOrigin = .created
    /// A copy from another node was merged into the session, which shows that the copy had not ended.
    var hasMergedCopy: Bool = false
    /// Whether the last search had evidence of expiring messages in the queue. It is false for a search that is only a
    /// precaution, as after a restart.
    var expectsExpired: Bool = false
    /// Counts lost connections, so that a timer set for an earlier loss can be ignored.
    var disconnects: UInt64 = 0
    /// When the delayed will is due, and when the session expires if its client stays offline.
    var willDue = NIODeadline.distantFuture
    var endDue = NIODeadline.distantFuture
    /// The hash of the client ID, by which other nodes identify the client as a publisher.
    private(set) lazy var publisherHash = Array(self.clientID.text.utf8).withUnsafeBytes { StableHash.hash($0) }
    /// `isWatchedMember` is set while `BusyMemberWatch` polls this member. `hasUnofferedJobs` is set until the watch
    /// has told `JobDispatcher` of the member's latest job.
    var isWatchedMember: Bool = false
    var hasUnofferedJobs: Bool = false
    /// The session only represents the application as a publisher, and has no slot.
    var isApplication = false
    /// The session's slot may be given to another session.
    var isSlotFree = false
    /// The changes to the session's history are to be stored with the shard's next submission.
    var isHistoryDirty: Bool = false
    /// The session is in `ShardJournal.dirtyFingerprints`.
    var hasUnstoredFingerprints: Bool = false
    /// Decides which messages the session accepts while it migrates between nodes.
    var cutover: MigrationCutover?
    /// Until this time, the node that the session has migrated from may still have it on disk.
    var sourceSyncedAt: NIODeadline = .distantPast
    /// The deliveries that this connection has sent and the client has not acknowledged, while there is a ledger.
    var deliveriesInFlight: Set<MessageID> = []
    /// The identities of recently queued messages, maintained by `QueuedIdentities`.
    var queuedIDs = NumberRuns()
    /// How much of the shard's budget for histories the session uses.
    var historyWeight: Int = 0
    /// The calls to make when other members have the jobs that are being transferred; nil if there is no transfer.
    var jobsInTransit: [() -> Void]?
    /// When the client connected or disconnected, in milliseconds since the Unix epoch.
    var since: UInt64 = 0
    /// When the client disconnected, by the broker's clock, which a change of the date does not affect; 0 while it is
    /// connected.
    var disconnectedAt: UInt64 = 0
    /// The position in the `ConnectionLog` when retained messages were last read for a new subscription; 0 if never.
    var replaySerial: UInt64 = 0
    @OnDemand var occasional: Occasional

    init(clientID: ClientID, slot: UInt32, location: SessionShardMap.Location, phase: Phase) {
        self.clientID = clientID
        self.slot = slot
        self.location = location
        self.phase = phase
        self.isBridge = clientID.isBridge
    }

    var subscriberID: SubscriberID { SubscriberID(shard: UInt16(self.location.shard), slot: self.slot, kind: .session) }
}

@available(*, unavailable)
extension Session: Sendable {}

/// A shard's request for a session that another shard, or an earlier connection on the same shard, holds.
struct ShardTransferRequest: Sendable {
    var clientID: ClientID
    /// The session's owner when the request was made.
    var previous: SessionShardMap.Location
    /// The slot where the session continues.
    var target: SubscriberID
    /// The client has set Clean Start, so the old session is discarded. [MQTT-3.1.2-4]
    var discards: Bool
    /// The client's user.
    var userName: UserName?
    var requester: SessionRequester
    /// Another node adopts or merges the session, and no client has connected.
    var isTransfer: Bool = false
    /// How much longer the transfer may keep reading from the old connection. A wait for a read that has already begun
    /// can take up to 8 s.
    var readMillisecondsLeft: Int = 20
    /// Called on the session's shard with its state; nil if the session has ended or is discarded.
    var reply: @Sendable (SessionState?) -> Void

    var isForLocalClient: Bool {
        if case .client = self.requester { return true }
        return false
    }
}

extension SessionState {
    /// Frees the buffers that a connected client reuses from one message to the next, if they are empty.
    mutating func releaseEmptyBuffers() {
        self.queue.releaseEmptyBuffers()
        if self.received.count == 0 { self.received = PacketIDSet() }
        if self.unconfirmed.count == 0 { self.unconfirmed = PacketIDSet() }
    }

    var subscribesExactlyOnce: Bool { self.subscriptions.contains { $0.value.options.qos == 2 } }
}
