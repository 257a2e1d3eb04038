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
    /// (`SessionMark`).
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

/// A client's session. Owned by the event loop of the shard that holds it. `SessionLifecycle` has its states, and
/// `violatedInvariant` the rules between its fields.
///
/// Its size determines how many offline sessions a node can hold. Here and in `SessionState`, flags therefore fill the
/// padding after other fields, and large fields that are usually empty are `OnDemand`.
final class Session {
    // The fields that every delivery uses, kept close together. See `Connection`.

    /// Needs no exclusivity check, because its methods touch nothing else.
    @exclusivity(unchecked) var lifecycle: SessionLifecycle
    /// Whether this is the local session of one of this cluster's bridges.
    let isBridge: Bool
    /// False once it is known that no retained messages are waiting to be sent. Live messages check only this flag. It
    /// needs no exclusivity check, because every access is a single load or store.
    @exclusivity(unchecked) var mayBeReplaying: Bool = true
    /// The last message of the current stream that the connection was given. Every access is a single load or store.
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
    /// The connection subscribes to topics of `--failover-replay`. Every access is a single load or store.
    @exclusivity(unchecked) var followsReplay: Bool = false
    var isReadingTail = false
    let slot: UInt32
    @exclusivity(unchecked) var state = SessionState()

    // All other fields. Those below a folder's name are changed only in that folder. Their flags come first, to fill
    // the padding.

    let clientID: ClientID
    let location: SessionShardMap.Location
    var timers: OfflineTimers = OfflineTimers()
    /// The listener of the last connection; nil if the session was restored or has migrated since.
    var listener: ListenerContext?
    /// The last connection's will, during its Will Delay Interval. [MQTT-3.1.3-9]
    @OnDemand var delayedWill: StoredWill?
    var storedWill = WillStore.Record()
    var timerReach = TimerReach()
    /// Decides which messages the session accepts while it migrates between nodes.
    var cutover: MigrationCutover?
    /// When the client connected or disconnected, in milliseconds since the Unix epoch.
    var since: UInt64 = 0
    /// The deliveries that this connection has sent and the client has not acknowledged, while there is a ledger.
    var deliveriesInFlight: Set<MessageID> = []
    @OnDemand var occasional: Occasional
    /// The hash of the client ID, by which other nodes identify the client as a publisher.
    private(set) lazy var publisherHash = Array(self.clientID.text.utf8).withUnsafeBytes { StableHash.hash($0) }

    // MARK: FlowControl/Limits

    /// Whether the last search had evidence of expiring messages in the queue. It is false for a search that is only a
    /// precaution, as after a restart.
    var expectsExpired: Bool = false

    // MARK: Clustering/Reconciliation

    /// The changes to the session's history are to be stored with the shard's next submission.
    var isHistoryDirty: Bool = false

    // MARK: Sessions/ShareGroups

    /// `isWatchedMember` is set while `BusyMemberWatch` polls this member. `hasUnofferedJobs` is set until the watch
    /// has told `JobDispatcher` of the member's latest job.
    var isWatchedMember: Bool = false
    var hasUnofferedJobs: Bool = false

    // MARK: Sessions/Session

    /// The session is in `PendingWrites.dirtyFingerprints`.
    var hasUnstoredFingerprints: Bool = false
    /// The client was connected to an earlier process, and the database has no wills at all, as in a restored backup.
    var mayLackWill: Bool = false
    /// Set if `isBridge` and the session has a slot.
    var bridge: BridgeSession?
    /// When the client disconnected, by the broker's clock, which a change of the date does not affect; 0 while it is
    /// connected.
    var disconnectedAt: UInt64 = 0

    // MARK: Embedding/InProcess

    /// The session is a subscription of the application, and its messages go here.
    var feed: FeedOutlet?

    // MARK: Sessions/RetainedDelivery

    /// The position in the `ConnectionLog` when retained messages were last read for a new subscription; 0 if never.
    var replaySerial: UInt64 = 0

    // MARK: Clustering/Reconciliation

    /// Until this time, the node that the session has migrated from may still have it on disk.
    var sourceSyncedAt: NIODeadline = .distantPast
    /// The identities of recently queued messages, maintained by `QueuedIdentities`.
    var queuedIDs = NumberRuns()
    /// How much of the shard's budget for histories the session uses.
    var historyWeight: Int = 0

    // MARK: Sessions/ShareGroups

    /// The calls to make when other members have the jobs that are being transferred; nil if there is no transfer.
    var jobsInTransit: [() -> Void]?

    init(clientID: ClientID, slot: UInt32, location: SessionShardMap.Location, _ lifecycle: SessionLifecycle) {
        self.clientID = clientID
        self.slot = slot
        self.location = location
        self.lifecycle = lifecycle
        self.isBridge = clientID.isBridge
    }

    var phase: SessionLifecycle.Phase { self.lifecycle.phase }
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
