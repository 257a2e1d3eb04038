import Logging
import NIOCore
import Protocol

/// One event loop's part of the broker: its connections, their sessions, and the offline sessions that were last here.
///
/// A shard is owned by its event loop, so its state needs no locks. Other threads reach it only through its
/// `ShardMailbox`. Shard 0, the *link shard*, also owns the links to all peers.
///
/// ## The tick
///
/// A system call, a wake-up of another thread or a storage write for each packet would cost far more than routing it.
/// The unit of work is therefore the *tick*: the loop handles all ready sockets and mailbox messages, and only collects
/// the output. Code that collects anything calls `beginTick`, which schedules `endTick` to run after the current
/// events, and updates the cached clocks (`now`, `nowMilliseconds`). An idle shard has no tick.
///
/// ```text
/// during the tick   read sockets, drain the mailbox, route messages
/// endTick           1. pass events to the application
///                   2. post one batch of messages to each other shard
///                   3. pass each peer's messages to its link
///                   4. release acknowledgements whose deferred deliveries have finished
///                   5. write once to each connection that has output
///                   6. continue the fan-out queue for one turn
///                   7. submit the journal to the storage writer
///                   8. ask the link shard to report the peers' confirmations
///                   9. write to postponed connections for one turn
///                  10. leave the routing table
/// ```
///
/// If a read contains 200 messages for one subscriber on another shard, the first shard posts once, and the second
/// writes to the subscriber's socket once.
///
/// A shard enters the routing table at its first lookup, and leaves it only after posting its messages. Once every
/// shard has left an old version of the routes, no delivery by those routes is still in flight to a mailbox. Moving or
/// ending a session relies on this (`retire`).
///
/// A loop reads its sockets only when no task is ready. Long work, such as a message with thousands of receivers, is
/// therefore split into *turns* of `turnTime`, and `endTick` runs again after `pauseTime`. A tick never blocks: it does
/// not wait for a slow client, the disk or a peer, but holds back the affected acknowledgements or publishers.
///
/// ## Exclusivity checks
///
/// Fields that are used for every message, here, in `Connection` and in the values that it owns, are exempt from the
/// runtime's exclusivity check, which took a quarter of a QoS 0 message's time. The check would find nothing: one loop
/// owns the fields, and code that changes one in place (a matcher, an encoder, an outbox) touches nothing else. While
/// `Delivery.template` is in use, `Connection.append` defers anything that could publish again.
final class Shard {
    let index: Int
    let eventLoop: any EventLoop
    let jobScheduler: LoopJobScheduler
    let shared: BrokerShared
    let logger: Logger

    var connections: [UInt64: Connection] = [:]
    let sessions = SessionTable()
    let flushes = FlushQueue()
    let replayTurns: ReplayTurns = ReplayTurns()
    let recentRecords: RecentRecords = RecentRecords()
    var socketGrants: SocketGrants = SocketGrants()
    let buffers: BufferPool
    /// The number of subscription changes whose acknowledgements wait for the routing table.
    var awaitedRouteChanges = 0
    @exclusivity(unchecked) var spareChange: SubscriptionChange?
    @exclusivity(unchecked) var statistics = ShardStatistics()
    /// `BrokerShared.configuration` with the changes of `Broker.applyLimits`.
    @exclusivity(unchecked) var configuration: BrokerConfiguration
    @exclusivity(unchecked) var limits: ShardLimits
    /// The connections that hold too much memory during a shortage, and whose buffered messages have yet to be dropped.
    var silentSubscribers: SilentSubscribers = SilentSubscribers()
    var connectionsToShed: [Connection] = []
    var timers = TimerWheel<Timer>()
    /// The broker is stopping, so sessions no longer end with their connections.
    var isStopping = false
    /// Whether clients are being redirected to other servers, to which their sessions then migrate.
    var isDraining = false

    let reader: RoutingReader
    var delivery: Delivery { self.ownDelivery ?? self.makeDelivery() }
    @exclusivity(unchecked) private var ownDelivery: Delivery?
    private(set) lazy var lostConnections: LostConnections = LostConnections(self)
    private(set) lazy var pressure = PressureMonitor(self)
    private(set) lazy var jobs = JobDispatcher(self)
    private(set) lazy var busyMembers = BusyMemberWatch(self)
    private(set) lazy var retainedCatchUp = RetainedCatchUp(self)
    private(set) lazy var reconciler: SessionReconciler = SessionReconciler(self)
    @exclusivity(unchecked) var recentAcknowledgements: RecentAcknowledgements = RecentAcknowledgements()
    var journal: ShardJournal { ShardJournal(shard: self) }
    var confirmations: PeerConfirmations { PeerConfirmations(shard: self) }
    var tails: QueueTails { QueueTails(shard: self) }
    var queueLimits: QueueLimits { QueueLimits(shard: self) }
    var events: ShardEvents { ShardEvents(shard: self) }
    var drops: DropReporter { DropReporter(shard: self) }
    var downtime: DowntimeReview { DowntimeReview(shard: self) }
    var provisional: ProvisionalSessions { ProvisionalSessions(shard: self) }
    var migration: SessionMigration { SessionMigration(shard: self) }
    @exclusivity(unchecked) var pending: PendingWrites = PendingWrites()
    var willStore: WillStore
    /// The outbox that was loaded from storage. The link shard holds it until the cluster takes it over.
    var loadedOutbox: StoredOutbox?
    var onWillPublished: ((_ record: ByteBuffer) -> Void)?
    @exclusivity(unchecked) var peerPromises = PeerPromises()
    @exclusivity(unchecked) var eventBatch: ShardEvents.Batch = ShardEvents.Batch()
    var recentDrops: DropReporter.Recent = DropReporter.Recent()
    let retainedPublishers: RetainedPublishers
    @exclusivity(unchecked) var clock: ShardClock

    @exclusivity(unchecked) private var inbox: [ShardMessage] = []
    @exclusivity(unchecked) private var tick: Tick = .idle
    @exclusivity(unchecked) private var isInTable = false
    private var tickEnd: @Sendable () -> Void = {}

    private enum Tick {
        case idle
        /// `endTick` is scheduled or running.
        case scheduled
        /// More output was collected after `endTick` was scheduled. If `endTick` is already running, another tick must
        /// follow.
        case extended
    }

    /// The shard that owns all links to peers.
    static let linkShard = 0
    /// How long deliveries or writes to many connections may keep the loop from its sockets.
    static let turnTime = TimeAmount.microseconds(100)

    /// The pause between two turns.
    static let pauseTime = TimeAmount.microseconds(20)

    init(index: Int, eventLoop: any EventLoop, shared: BrokerShared) {
        eventLoop.preconditionInEventLoop()
        self.index = index
        self.eventLoop = eventLoop
        self.jobScheduler = LoopJobScheduler(loop: eventLoop)
        self.shared = shared
        self.logger = shared.configuration.logger
        self.configuration = shared.configuration
        self.limits = ShardLimits(shared.configuration)
        self.reader = shared.routes.reader(index)
        self.clock = ShardClock(shared.clock, now: eventLoop.now, wallMilliseconds: shared.wallClock())
        self.buffers = BufferPool(eventLoop: eventLoop)
        self.willStore = WillStore(shared)
        self.retainedPublishers = RetainedPublishers(shared.access)
        let bound = NIOLoopBound(self, eventLoop: eventLoop)
        self.tickEnd = { bound.value.endTick() }
        shared.mailboxes[index].open { bound.value.drainMailbox() }
    }

    @inline(never)
    private func makeDelivery() -> Delivery {
        let delivery = Delivery(self)
        self.ownDelivery = delivery
        return delivery
    }

    /// Breaks the reference cycles that a running shard uses in place of weak references. Its event loop must have
    /// ended.
    func release() {
        self.ownDelivery = nil
        self.tickEnd = {}
        self.shared.mailboxes[self.index].close()
    }

    // MARK: Connections

    /// - Returns: the connection's number. Connections are numbered from 1 in the order in which they open.
    func add(_ connection: Connection) -> UInt64 {
        self.statistics.connectionsOpened += 1
        self.connections[self.statistics.connectionsOpened] = connection
        return self.statistics.connectionsOpened
    }

    func remove(_ connection: Connection) {
        self.connections[connection.id] = nil
    }

    /// Disconnects all clients because the broker is stopping, and publishes their wills.
    func closeClients() {
        self.isStopping = true
        self.beginTick()
        self.delivery.deliverFanOuts(until: .distantFuture)
        for connection in Array(self.connections.values) { connection.disconnect(.serverShuttingDown) }
        if self.shared.storage == nil { self.publishDelayedWills() }
        self.drops.flush()
        self.journal.submit()
    }

    // MARK: The tick

    /// Makes sure that `endTick` runs after the current events, and updates the clocks.
    func beginTick() {
        guard self.tick == .idle else {
            self.tick = .extended
            return
        }
        self.tick = .scheduled
        self.updateClocks()
        self.eventLoop.execute(self.tickEnd)
    }

    func markDirty(_ connection: Connection) {
        self.flushes.add(connection)
        self.beginTick()
    }

    func markDirty(_ outlet: PeerOutlet) {
        self.flushes.add(outlet)
        self.beginTick()
    }

    /// Enters the routing table for the rest of the tick.
    @inline(__always)
    func enterTable() {
        guard !self.isInTable else { return }
        self.isInTable = true
        self.reader.enter()
        self.beginTick()
    }

    /// Sends everything that the tick has collected. The shard must leave the routing table only after it has posted
    /// its cross-shard buffers.
    private func endTick() {
        self.tick = .scheduled
        self.delivery.tickWork = 0
        self.events.submit()
        self.delivery.postCrossShardBuffers()
        self.flushes.flushOutlets()
        self.journal.acknowledgeDelivered()
        self.flushes.flushOverdue()
        self.flushes.flushDirty()
        self.continueFanOut()
        self.journal.submit()
        self.confirmations.request()
        if self.flushes.hasLate { self.flushes.flushLate(until: self.turnEnd(), on: self.eventLoop) }
        if self.isInTable, self.delivery.touchedBuffers == 0 {
            self.isInTable = false
            self.reader.leave()
        }
        if self.flushes.hasLate || !self.delivery.fanOuts.isEmpty {
            self.updateClocks()
            // Pause, as a loop reads its sockets only when no task is ready.
            self.eventLoop.scheduleTask(in: Self.pauseTime, self.tickEnd)
        } else if self.tick == .extended {
            self.updateClocks()
            self.eventLoop.execute(self.tickEnd)
        } else {
            self.tick = .idle
        }
    }

    /// Delivers some messages of the fan-out queue. Their receivers' connections are flushed after all others.
    private func continueFanOut() {
        guard !self.delivery.fanOuts.isEmpty else { return }
        self.flushes.writeLater { self.delivery.deliverFanOuts(until: self.turnEnd()) }
    }

    private func updateClocks() { self.clock.advance(to: self.eventLoop.now) }

    var now: NIODeadline { self.clock.now }
    var nowMilliseconds: UInt64 { self.clock.milliseconds }
    @inline(__always)
    var wallMilliseconds: UInt64 { self.clock.wallMilliseconds { (self.eventLoop.now, self.shared.wallClock()) } }

    /// When a turn that begins now should end.
    func turnEnd() -> NIODeadline { self.eventLoop.now + Self.turnTime }

    // MARK: Between shards

    /// Handles everything that was posted to this shard.
    func drainMailbox() {
        self.beginTick()
        self.shared.mailboxes[self.index].takeAll(into: &self.inbox)
        for message in self.inbox {
            switch message {
            case .deliveries(let buffer, let sender, let tie, let forPeers):
                for records in forPeers { self.delivery.forward(records) }
                self.delivery.deliverPosted(buffer, from: sender)
                if let tie { self.honor(tie, of: sender) }
            case .command(let command): command(self)
            }
        }
        self.inbox.removeAll(keepingCapacity: true)
    }

    // MARK: Timers

    /// Handles the timers that are due at `time`, which is a result of `schedule`.
    func onTimers(at time: NIODeadline) {
        self.beginTick()
        // The current tick may have begun earlier, and by its cached clock the timers would not be due yet.
        self.updateClocks()
        self.look(at: self.timers.take(at: time)[...])
    }
}

@available(*, unavailable)
extension Shard: Sendable {}
