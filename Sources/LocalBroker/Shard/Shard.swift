import Logging
import NIOCore
import Protocol

/// One event loop's part of the broker: its connections with their sessions, and the sessions of absent clients that
/// were last here. Owned by that loop. Other loops post to its mailbox.
///
/// The unit of work is the tick, not the packet. All sockets that are ready are read and their messages delivered; the
/// tick's end then posts once to each other shard and writes once to each connection.
///
/// Fields used for every message, here, in `Connection` and in what that owns, are exempt from the runtime's exclusivity check, which took
/// a quarter of a QoS 0 message's time. The check would find nothing: one loop owns the fields, and code that changes
/// one in place (a matcher, an encoder, an outbox) touches nothing else. In `template`, `append` defers whatever could
/// publish again.
final class Shard {
    let index: Int
    let eventLoop: any EventLoop
    let turns: LoopTurns
    let shared: BrokerShared
    let logger: Logger

    var connections: [UInt64: Connection] = [:]
    let sessions = SessionTable()
    let flushes = FlushQueue()
    let buffers: BufferPool
    /// Changes of subscriptions that are not answered until the routing table has them.
    var awaitedRouteChanges = 0
    @exclusivity(unchecked) var spareChange: SubscriptionChange?
    @exclusivity(unchecked) var statistics = ShardStatistics()
    /// `BrokerShared.configuration` with the changes of `Broker.applyLimits`.
    @exclusivity(unchecked) var configuration: BrokerConfiguration
    @exclusivity(unchecked) var limits: ShardLimits
    /// Connections that hold too much while memory is short, still to be dealt with.
    var connectionsToShed: [Connection] = []
    var timers = TimerWheel<Timer>()
    /// The broker stops: sessions do not end with their connections any more.
    var isStopping = false
    /// Clients are being sent to other servers. Their sessions follow.
    var isDraining = false

    let reader: RoutingReader
    var delivery: Delivery { self.ownDelivery ?? self.makeDelivery() }
    @exclusivity(unchecked) private var ownDelivery: Delivery?
    private(set) lazy var pressure = PressureMonitor(self)
    private(set) lazy var jobs = JobDispatcher(self)
    private(set) lazy var busyMembers = BusyMemberWatch(self)
    private(set) lazy var retainedCatchUp = RetainedCatchUp(self)
    private(set) lazy var reconciler: SessionReconciler = SessionReconciler(self)
    @exclusivity(unchecked) var recentAcknowledgements: RecentAcknowledgements = RecentAcknowledgements()
    var migration: SessionMigration { SessionMigration(shard: self) }
    /// Changes still to be stored.
    @exclusivity(unchecked) var journal = ShardJournal()
    var willStore: WillStore
    /// On the link shard, until the cluster takes it.
    var loadedOutbox: StoredOutbox?
    @exclusivity(unchecked) var peerPromises = PeerPromises()
    /// What has happened in this tick, for those who read events.
    @exclusivity(unchecked) var newEvents: [BrokerEvent] = []
    /// Sessions that have lost messages within the last second.
    var droppingSessions: [Session] = []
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
        /// More was collected meanwhile. If `endTick` is running, another tick must follow.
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
        self.turns = LoopTurns(loop: eventLoop)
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

    /// Breaks the reference cycles that spare a running shard weak references. Its event loop must have ended.
    func release() {
        self.ownDelivery = nil
        self.tickEnd = {}
        self.shared.mailboxes[self.index].close()
    }

    // MARK: Connections

    /// - Returns: its number. Connections are numbered from 1 in the order of their opening.
    func add(_ connection: Connection) -> UInt64 {
        self.statistics.connectionsOpened += 1
        self.connections[self.statistics.connectionsOpened] = connection
        return self.statistics.connectionsOpened
    }

    func remove(_ connection: Connection) {
        self.connections[connection.id] = nil
    }

    /// Stops the broker's clients: each is told, and its will is published.
    func closeClients() {
        self.isStopping = true
        self.beginTick()
        self.delivery.deliverFanOuts(until: .distantFuture)
        for connection in Array(self.connections.values) { connection.disconnect(.serverShuttingDown) }
        if self.shared.storage == nil { self.publishDelayedWills() }
        self.flushDiscards()
        self.handInJournal()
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

    /// Sends everything that the tick has collected. The table is left only after the outboxes are posted: then, once
    /// every reader has left an old version of the routes, no delivery by it is still on its way to a mailbox.
    private func endTick() {
        self.tick = .scheduled
        self.delivery.tickWork = 0
        self.handOverEvents()
        self.delivery.postOutboxes()
        self.flushes.flushOutlets()
        self.answerDelivered()
        self.flushes.flushOverdue()
        self.flushes.flushDirty()
        self.goOnFanningOut()
        self.handInJournal()
        self.requestPeerPromise()
        if self.flushes.hasLate { self.flushes.flushLate(until: self.turnEnd(), on: self.eventLoop) }
        if self.isInTable, self.delivery.outboxesTouched == 0 {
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

    /// Delivers some messages of the fan-out queue. Their receivers are written to last.
    private func goOnFanningOut() {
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

    /// Handles the timers of a time that `schedule` returned.
    func onTimers(at time: NIODeadline) {
        self.beginTick()
        // The current tick may have begun earlier; by its clock the timers would not be due.
        self.updateClocks()
        for timer in self.timers.take(at: time) { self.look(at: timer) }
    }
}

@available(*, unavailable)
extension Shard: Sendable {}
