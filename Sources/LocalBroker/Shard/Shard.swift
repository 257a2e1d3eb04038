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
    var sessions: [ClientID: Session] = [:]
    /// Sessions that are still to be handed over, while their clients have connected again on this shard; by token.
    var leavingSessions: [UInt64: Session] = [:]
    /// Listings of the clients that are in progress.
    var listings: [ClientListing] = []
    var freeSlots: [UInt32] = []
    /// The sessions of bridges that have a slot.
    var bridgeSessions: [Session] = []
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
    private(set) lazy var delivery = Delivery(self)
    private(set) lazy var pressure = PressureMonitor(self)
    private(set) lazy var jobs = JobDispatcher(self)
    private(set) lazy var busyMembers = BusyMemberWatch(self)
    private(set) lazy var retainedCatchUp = RetainedCatchUp(self)
    private(set) lazy var reconciler: SessionReconciler = SessionReconciler(self)
    @exclusivity(unchecked) var recentAcknowledgements: RecentAcknowledgements = RecentAcknowledgements()
    var migration: SessionMigration { SessionMigration(shard: self) }
    /// Changes still to be stored.
    @exclusivity(unchecked) var journal: ShardJournal
    var recentArrivals = RecentArrivals()
    /// Wills to publish as soon as the broker serves clients.
    var leftWills: [(will: Stored.Will, owner: OfflineAccess.Owner?)] = []
    /// On the link shard, until the cluster takes it.
    var loadedOutbox: StoredOutbox?
    /// How many wills have been published here.
    var willCount: UInt64 = 0
    @exclusivity(unchecked) var peerPromises = PeerPromises()
    /// What has happened in this tick, for those who read events.
    @exclusivity(unchecked) var newEvents: [BrokerEvent] = []
    /// Sessions that have lost messages within the last second.
    var droppingSessions: [Session] = []
    /// Property bytes of the current PUBLISH, if they must be changed before they are forwarded.
    var propertyScratch = ByteBuffer()
    /// The topic of the current PUBLISH, if it came as an alias.
    var topicScratch = ByteBuffer()
    /// The same behind a mount point.
    var mountedTopic = ByteBuffer()
    /// The origin of the current message, if it is retained and names its publisher.
    var retainedOrigin = ByteBuffer()
    /// The publisher of the retained message that was judged last, and its rules: the next one is often of the same.
    var lastRetainedSource: (bytes: [UInt8], rules: TopicRules?)?
    var retainedQueueBudget: RetainedQueueBudget = RetainedQueueBudget()

    private var lastConnection: UInt64 = 0
    @exclusivity(unchecked) private var dirtyConnections: [Connection] = []
    /// Connections of earlier ticks that are still to be written to.
    @exclusivity(unchecked) private var lateConnections = CircularBuffer<Connection>(initialCapacity: 1)
    @exclusivity(unchecked) private var overdueConnections: [Connection] = []
    @exclusivity(unchecked) private var dirtyOutlets: [PeerOutlet] = []
    @exclusivity(unchecked) private var spareBuffers: [ByteBuffer] = []
    @exclusivity(unchecked) private var inbox: [ShardMessage] = []
    @exclusivity(unchecked) private var isTickScheduled = false
    /// More was collected while the tick's end was running.
    @exclusivity(unchecked) private var isTickWanted = false
    @exclusivity(unchecked) private var isInTable = false
    private var tickEnd: @Sendable () -> Void = {}
    private let readBuffers: NIOLoopBoundBox<ReadBufferPool>
    private let encryptedReadBuffers: NIOLoopBoundBox<ReadBufferPool>
    /// Receives the payloads of a WebSocket read.
    var unmasked = ByteBuffer()
    /// The loop's clock and the broker's, by which everything expires. Both are read once a tick.
    @exclusivity(unchecked) private(set) var now: NIODeadline
    @exclusivity(unchecked) private(set) var nowMilliseconds: UInt64 = 0
    /// The system clock's lead over the broker's, as of the last second.
    @exclusivity(unchecked) private var wallLead: (milliseconds: UInt64, until: NIODeadline) = (0, .distantPast)
    var clockWatch: ClockWatch

    /// The shard that owns all links to peers.
    static let linkShard = 0
    /// How long deliveries or writes to many connections may keep the loop from its sockets.
    static let turnTime = TimeAmount.microseconds(100)

    /// The pause between two turns.
    static let pauseTime = TimeAmount.microseconds(20)
    /// How many connections a tick's end writes to at once.
    private static let flushesMax = 128

    init(index: Int, eventLoop: any EventLoop, shared: BrokerShared) {
        eventLoop.preconditionInEventLoop()
        self.index = index
        self.eventLoop = eventLoop
        self.turns = LoopTurns(loop: eventLoop)
        self.now = eventLoop.now
        self.shared = shared
        self.logger = shared.configuration.logger
        self.configuration = shared.configuration
        self.limits = ShardLimits(shared.configuration)
        self.journal = ShardJournal(isAdaptive: shared.configuration.adaptsToLoad)
        self.reader = shared.routes.reader(index)
        self.clockWatch = ClockWatch(
            wallMilliseconds: shared.wallClock(),
            steadyMilliseconds: shared.clock.milliseconds(at: eventLoop.now)
        )
        self.readBuffers = NIOLoopBoundBox(ReadBufferPool(capacity: ReadBufferPool.plainCapacity), eventLoop: eventLoop)
        self.encryptedReadBuffers = NIOLoopBoundBox(
            ReadBufferPool(capacity: ReadBufferPool.encryptedCapacity),
            eventLoop: eventLoop
        )
        let bound = NIOLoopBound(self, eventLoop: eventLoop)
        self.tickEnd = { bound.value.endTick() }
        shared.mailboxes[index].open { bound.value.drainMailbox() }
        self.updateClocks()
    }

    // MARK: Connections

    func add(_ connection: Connection) -> UInt64 {
        self.lastConnection += 1
        self.connections[self.lastConnection] = connection
        self.statistics.connectionsOpened += 1
        return self.lastConnection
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
        self.handInJournal()
    }

    // MARK: The tick

    /// Makes sure that `endTick` runs after the current events, and updates the clocks.
    func beginTick() {
        guard !self.isTickScheduled else {
            self.isTickWanted = true
            return
        }
        self.isTickScheduled = true
        self.updateClocks()
        self.eventLoop.execute(self.tickEnd)
    }

    func markDirty(_ connection: Connection) {
        connection.isDirty = true
        self.dirtyConnections.append(connection)
        self.beginTick()
    }

    /// The connection has collected so much that it is written to right after the current publish.
    func markOverdue(_ connection: Connection) {
        self.overdueConnections.append(connection)
    }

    /// Writes to these connections. Must not be called during a publish.
    @inline(__always)
    func flushOverdue() {
        guard !self.overdueConnections.isEmpty else { return }
        let overdue = self.overdueConnections
        self.overdueConnections = []
        for connection in overdue { connection.flush() }
    }

    func markDirty(_ outlet: PeerOutlet) {
        outlet.isDirty = true
        self.dirtyOutlets.append(outlet)
        self.beginTick()
    }

    /// Enters the routing table for the rest of the tick.
    func enterTable() {
        guard !self.isInTable else { return }
        self.isInTable = true
        self.reader.enter()
        self.beginTick()
    }

    /// Sends everything that the tick has collected. The table is left only after the outboxes are posted: then, once
    /// every reader has left an old version of the routes, no delivery by it is still on its way to a mailbox.
    private func endTick() {
        self.isTickWanted = false
        self.delivery.tickWork = 0
        self.handOverEvents()
        self.delivery.postOutboxes()
        for outlet in self.dirtyOutlets {
            outlet.isDirty = false
            outlet.onPending?()
        }
        if !self.dirtyOutlets.isEmpty { self.dirtyOutlets.removeAll(keepingCapacity: true) }
        self.answerDelivered()
        self.flushOverdue()
        self.flushDirty()
        self.goOnFanningOut()
        self.handInJournal()
        self.requestPeerPromise()
        self.flushLate()
        if self.isInTable, self.delivery.outboxesTouched == 0 {
            self.isInTable = false
            self.reader.leave()
        }
        if !self.lateConnections.isEmpty || !self.delivery.fanOuts.isEmpty {
            self.updateClocks()
            // Pause, as a loop reads its sockets only when no task is ready.
            self.eventLoop.scheduleTask(in: Self.pauseTime, self.tickEnd)
        } else if self.isTickWanted {
            self.updateClocks()
            self.eventLoop.execute(self.tickEnd)
        } else {
            self.isTickScheduled = false
        }
    }

    /// Delivers some messages of the fan-out queue. Their receivers are written to last.
    private func goOnFanningOut() {
        guard !self.delivery.fanOuts.isEmpty else { return }
        self.writeLater { self.delivery.deliverFanOuts(until: self.turnEnd()) }
    }

    /// Runs `deliver`, and writes to the connections that it touches after all others.
    func writeLater(_ deliver: () -> Void) {
        let dirty = self.dirtyConnections
        self.dirtyConnections = []
        deliver()
        self.lateConnections.append(contentsOf: self.dirtyConnections)
        self.dirtyConnections = dirty
    }

    /// Writes to this tick's connections, but not to too many at once: a write takes ten microseconds, a message may
    /// have a hundred thousand receivers, and other sockets must be read in between.
    private func flushDirty() {
        guard !self.dirtyConnections.isEmpty else { return }
        // A flush may close its connection and publish a will, which touches further connections. These wait for the
        // next tick.
        var dirty: [Connection] = exchange(&self.dirtyConnections, with: [])
        for index in 0..<min(dirty.count, Self.flushesMax) { self.flush(dirty[index]) }
        if dirty.count > Self.flushesMax {
            self.lateConnections.append(contentsOf: dirty.dropFirst(Self.flushesMax))
        }
        if self.dirtyConnections.isEmpty {
            dirty.removeAll(keepingCapacity: true)
            self.dirtyConnections = dirty
        }
    }

    /// Writes to late connections for the length of a turn, in the order of their messages.
    private func flushLate() {
        guard !self.lateConnections.isEmpty else { return }
        let end = self.turnEnd()
        var count = 0
        while let connection = self.lateConnections.popFirst() {
            self.flush(connection)
            count += 1
            if count % 4 == 0, self.eventLoop.now >= end { return }
        }
    }

    private func flush(_ connection: Connection) {
        if connection.descriptor < 0, connection.putsOffFlush() { return }
        connection.isDirty = false
        connection.flush()
        connection.pump()
    }

    private func updateClocks() {
        self.now = self.eventLoop.now
        self.nowMilliseconds = self.shared.clock.milliseconds(at: self.now)
    }

    /// The system clock at the start of the tick. It is read at most once a second.
    var wallMilliseconds: UInt64 {
        if self.now >= self.wallLead.until {
            let steady: UInt64 = self.shared.clock.milliseconds(at: self.eventLoop.now)
            self.wallLead = (self.shared.wallClock() &- steady, self.now + .seconds(1))
        }
        return UInt64(clamping: Int64(bitPattern: self.nowMilliseconds &+ self.wallLead.milliseconds))
    }

    /// When a turn that begins now should end.
    func turnEnd() -> NIODeadline { self.eventLoop.now + Self.turnTime }

    // MARK: Between shards

    /// Handles everything that was posted to this shard.
    func drainMailbox() {
        self.beginTick()
        self.shared.mailboxes[self.index].takeAll(into: &self.inbox)
        for message in self.inbox {
            switch message {
            case .deliveries(let buffer, let sender, let group, let forPeers):
                for records in forPeers { self.delivery.forward(records) }
                self.delivery.deliverPosted(buffer, from: sender)
                if let group { self.join(group) }
            case .command(let command): command(self)
            }
        }
        self.inbox.removeAll(keepingCapacity: true)
    }

    // MARK: Buffers

    /// Makes a new channel of this loop read into the loop's one large buffer.
    func makeReadAllocator(isEncrypted: Bool) -> SharedReadBufferAllocator {
        SharedReadBufferAllocator(pool: isEncrypted ? self.encryptedReadBuffers : self.readBuffers)
    }

    func giveReadBuffer(_ buffer: ByteBuffer, isEncrypted: Bool) {
        if isEncrypted {
            self.encryptedReadBuffers.value.give(buffer)
        } else {
            self.readBuffers.value.give(buffer)
        }
    }

    /// An empty buffer for a connection's outbound bytes.
    func takeBuffer() -> ByteBuffer {
        guard var buffer = self.spareBuffers.popLast() else {
            return ByteBufferAllocator().buffer(capacity: 1024)
        }
        buffer.clear()
        return buffer
    }

    /// Takes a written buffer back for the next tick.
    func recycle(_ buffer: ByteBuffer) {
        guard self.spareBuffers.count < 64, buffer.storageCapacity <= 256 * 1024 else { return }
        self.spareBuffers.append(buffer)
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
