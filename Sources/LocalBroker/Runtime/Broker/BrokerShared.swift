import NIOConcurrencyHelpers
import NIOCore
import Synchronization

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The state that the shards of one broker share. All of it is safe to use from any loop. An ordinary message touches
/// only the routing table, which is read without locks.
final class BrokerShared: Sendable {
    /// The configuration at startup. The limits that can change are in `current`, and in each `Shard.configuration`.
    let configuration: BrokerConfiguration
    let current: Mutex<BrokerConfiguration>
    let mailboxes: [ShardMailbox]
    /// Each shard's queue of requests from the embedding application.
    let inboxes: [LocalInbox]
    let routes: RoutingTable
    let retained: RetainedStore
    /// This node's topics under `$SYS`. Peers do not get them.
    let systemRetained = RetainedStore(limits: RetainedLimits(countMax: 1000, bytesMax: 1024 * 1024))
    /// Sources of `$SYS` topics from outside the broker.
    let systemTopics = Mutex<[@Sendable () async -> [(name: String, value: String)]]>([])
    let startedAt = NIODeadline.now()
    let directory = SessionShardMap()
    let laggingPeers = LaggingPeers()
    let bridges: BridgeRegistry
    /// The bridge sessions whose state is being transferred to a new slot, by bridge name.
    let bridgeTransfers: Mutex<[String: BridgeSessionStatus]> = Mutex([:])
    let reconciliation: ReconciliationState = ReconciliationState()
    let absence = AbsenceState()
    let downtime = DowntimeState()
    let abandoned: AbandonedSessions
    let connectedSubscribers: ConnectedSubscribers = ConnectedSubscribers()
    let wills: WillRegistry = WillRegistry()
    /// The first shard's `MessageID.stream`. The other shards use the numbers that follow it.
    let firstStream: UInt64
    /// QoS 2 messages received from peers, remembered in case their publishers retransmit them.
    let takenMessages = Mutex(TakenMessages())
    /// The boot epoch by which peers know this process. It is set together with replication.
    let nodeEpoch = Atomic<UInt64>(0)
    /// The number of attached peers. If there are none, retained messages are not copied for forwarding.
    let peerCount = Atomic<Int>(0)
    let congestedPeers = PeerSet()
    let pressure = PressureTable()
    let busyMembers = BusyMembers()
    let completedJobs = CompletedJobs()
    let failingJobs = FailingJobs()
    let recentArrivals: Mutex<RecentArrivals> = Mutex(RecentArrivals())
    let unacknowledgedReleases: Mutex<AttemptCounts> = Mutex(AttemptCounts())
    let waitingPublishers = WaitingPublishers()
    let retainedConflicts = RetainedConflicts()
    /// Peers that are members but have no link from here.
    let unlinkedPeers = PeerSet()
    /// The peers whose messages are stored in the outbox.
    let outboxPeers = PeerSet()
    /// Peers that have confirmed nothing for a long time, and so get only the messages for their persistent sessions.
    let stalledPeers = PeerSet()
    let storageFault = StorageFault()
    /// The node hashes with which share groups distribute messages across nodes.
    let nodeHashes = Mutex(ShareChooser.NodeHashes())
    /// Receives route changes, once there are peers.
    let observer = Mutex<(any BrokerObserver)?>(nil)
    /// Receives client connections and disconnections.
    let clientChanges = Mutex<ClientChangeHandler?>(nil)
    /// Nil unless the node is one of a gateway pair.
    let virtualAddress: Mutex<VirtualAddressState?> = Mutex(nil)
    /// Whether a connecting client's session is claimed even while there are no peers. The session may be in a replica
    /// that this node holds.
    let alwaysClaims = Atomic(false)
    /// Finds sessions at other nodes, once there are peers.
    let sessionClaims = Mutex<(any SessionClaims)?>(nil)
    /// Reads files again when they change.
    let reloader: FileReloader
    /// Nil if nothing is stored.
    let storage: StorageWriter?
    /// Authenticates and authorizes clients.
    let access: AccessControl
    let admission: Admission
    let compressionOffers: CompressionOffers = CompressionOffers()
    let isAcceptingClients = Atomic(true)
    let events = EventReaders()
    let clientEvents: ClientEventPublisher = ClientEventPublisher()
    let requests = PendingLoopRequests()
    /// Nil if clients may connect as often as they like.
    let flapping: Mutex<FlapDetector?>
    let disallowedTopics: DisallowedTopics
    let temporaryBans = Mutex(TemporaryBans())
    let traces = ClientTraces()
    let discards = Mutex(DiscardLog())
    let writeRate = Mutex(WriteRate())
    /// The memory high-water mark in bytes (0 for none), and how often it was exceeded.
    let memoryMarkBytes = Atomic<Int>(0)
    let memoryAlarms = Atomic<UInt64>(0)
    /// Memory is so short that new clients are refused.
    let refusesForMemory = Atomic(false)
    /// Memory is so short that clients are refused if they would create a persistent session.
    let refusesSessionsForMemory = Atomic(false)
    /// The largest number of sessions that this node would adopt if one of its peers failed.
    let adoptableSessions = Atomic<Int>(0)
    /// The least memory that any peer has for retained messages.
    let peerRetainedRoom = Atomic<Int>(.max)
    /// The highest number of a stored session.
    let lastSessionNumber = Atomic<UInt64>(0)
    /// The clock for everything that expires.
    let clock: MonotonicClock
    /// The wall clock, in milliseconds since the Unix epoch.
    let wallClock: @Sendable () -> UInt64
    /// Identifies the machine's current boot; nil if the system does not report it.
    let boot: String?
    private let stamps = Mutex(HybridClock(leadMax: ClockReading.differenceMax))
    /// Generates session epochs. It may run ahead without bound, because epochs are only compared, never read as times.
    private let epochs = Mutex(HybridClock())
    /// The prefix of every client identifier that this process assigns. It keeps identifiers unique across nodes.
    private let assignedPrefix: String
    private let assignedCount = Atomic<UInt64>(0)

    var shardCount: Int { self.mailboxes.count }

    init(
        configuration: BrokerConfiguration,
        access: AccessControl,
        storage: StorageWriter?,
        eventLoops: [any EventLoop],
        clock: MonotonicClock = MonotonicClock(startMilliseconds: BrokerShared.wallClock(), at: .now()),
        wallClock: @escaping @Sendable () -> UInt64 = { BrokerShared.wallClock() },
        boot: String? = ClockReading.bootID,
        seed: UInt64 = .random(in: 0 ... .max)
    ) {
        self.configuration = configuration
        self.current = Mutex(configuration)
        self.clock = clock
        self.abandoned = AbandonedSessions(now: clock.startMilliseconds)
        self.wallClock = wallClock
        self.boot = boot
        self.bridges = configuration.promotion?.bridges ?? BridgeRegistry(configuration.bridgePolicies)
        self.firstStream = seed >> 2 + 1
        self.reconciliation.isEnabled.store(configuration.promotion != nil, ordering: .relaxed)
        self.access = access
        self.storage = storage
        self.reloader = FileReloader(logger: configuration.logger)
        self.admission = Admission(configuration)
        self.disallowedTopics = DisallowedTopics(isStrict: configuration.hasStrictTopics, logger: configuration.logger)
        self.flapping = Mutex(configuration.flapLimit.map { FlapDetector($0) })
        self.mailboxes = eventLoops.map { ShardMailbox(eventLoop: $0) }
        self.inboxes = eventLoops.map { _ in LocalInbox() }
        self.routes = Self.makeRoutes(eventLoops, seed: seed)
        self.retained = RetainedStore(limits: configuration.retainedLimits, notesRemovals: storage != nil)
        self.assignedPrefix = String(UInt64.random(in: SpecialClientID.assignedPrefixes), radix: 36) + "-"
    }

    private static func makeRoutes(_ loops: [any EventLoop], seed: UInt64) -> RoutingTable {
        guard loops.count == 1 else { return RoutingTable(readers: loops.count, seed: seed) }
        let loop = loops[0]
        let reader = RoutingTable.OnlyReader(
            isCurrent: { loop.inEventLoop },
            wake: { table in loop.execute { table.poll() } }
        )
        return RoutingTable(onlyReader: reader, seed: seed)
    }

    /// Makes a client identifier for a client without one. [MQTT-3.1.3-6]
    func makeClientID() -> String {
        self.assignedPrefix + "\(self.assignedCount.add(1, ordering: .relaxed).newValue)"
    }

    /// Makes a new number for a stored session.
    func makeSessionNumber() -> UInt64 {
        self.lastSessionNumber.add(1, ordering: .relaxed).newValue
    }

    /// The system's wall clock, in milliseconds since the Unix epoch.
    static func wallClock() -> UInt64 {
        var time = timespec()
        clock_gettime(CLOCK_REALTIME, &time)
        // A time before 1970 is wrong anyway.
        return UInt64(max(0, time.tv_sec)) * 1000 + UInt64(time.tv_nsec) / 1_000_000
    }

    /// Creates a timestamp for a message that is retained here. It exceeds all observed timestamps, except those that
    /// are too far ahead of the wall clock.
    func makeStamp() -> HybridTimestamp {
        let now = self.wallClock()
        return self.stamps.withLock { $0.now(physicalMilliseconds: now) }
    }

    /// Records the timestamp of a peer's retained message, so that this node's later timestamps exceed it, unless it is
    /// too far ahead of the wall clock.
    func observe(_ stamp: HybridTimestamp) {
        let now = self.wallClock()
        _ = self.stamps.withLock { $0.observe(stamp.skippingWills, physicalMilliseconds: now) }
    }

    /// Creates an epoch for a client's session. It exceeds all observed epochs.
    func makeEpoch() -> UInt64 {
        let now = self.wallClock()
        return self.epochs.withLock { $0.now(physicalMilliseconds: now).rawValue }
    }

    /// Records the epoch of a peer's session, so that this node's later epochs exceed it.
    func observe(epoch: UInt64) {
        let now = self.wallClock()
        _ = self.epochs.withLock { $0.observe(HybridTimestamp(rawValue: epoch), physicalMilliseconds: now) }
    }
}
