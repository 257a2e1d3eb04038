import Logging
import NIOCore
import Support
import Synchronization
import TestSupport

@testable import Cluster
@testable import DunlinClusterCore
@testable import DunlinStorage
@testable import LocalBroker

/// A host and its process, which runs the production broker and cluster service. The simulation's only thread owns it.
final class VirtualNode: @unchecked Sendable {
    let index: Int
    let name: String
    /// The host number, which determines the node's IP address.
    var host: Int {
        didSet { self.simulation.network.addressNodes[self.host] = self.index }
    }
    /// The ID of the node's data directory, which only the `machines` profile announces.
    var directoryID: DataDirectoryID {
        DataDirectoryID(
            value: self.simulation.faults.diskReplacements[self.index, default: 0] << 8 | UInt64(self.index)
        )
    }
    /// The node's data directory; nil if it has none.
    private(set) var disk: VirtualDisk?
    /// The replicas and promoted replicas that the last process left on the disk.
    private var storedReplicas: [any Storage] = []
    /// The host is gone for good.
    var isRetired = false
    /// The fault window of the last process's exit, if it had a replica and the node has not started since.
    var replicatedExit: Int?
    private(set) lazy var drive = VirtualDrive(of: self)
    /// Whether the process accepts clients.
    var isServing = false
    /// The last two stages of a graceful stop set `isClosingLinks` and `hasLeft`.
    var isClosingLinks = false
    var hasLeft = false
    /// The tags that gossip reports to other nodes.
    var tags: [String: String] = [:]
    private var hasReplicas: Bool { self.simulation.hasReplicas }
    let diskDelayMaxMilliseconds: Double
    unowned let simulation: ClusterSimulation
    let clock: VirtualClock
    private(set) var process: Process?
    /// The number of link jobs that this node's earlier processes offloaded to other loops.
    private(set) var offloadedCount: UInt64 = 0
    /// Set while a new process reads its storage, before it joins the cluster.
    private(set) var start: (loop: VirtualLoop, executor: VirtualExecutor)?
    /// Ended processes. They are kept until the run ends, because their loops may still hold tasks.
    private var earlierProcesses: [Process] = []
    private(set) var epoch: UInt64 = 0
    private var promotedReplicaCount = 0
    /// The loop of the replica that this node has promoted last.
    private(set) weak var promotedReplicaLoop: VirtualLoop?

    final class Process {
        let epoch: UInt64
        let startedAt: UInt64
        let loop: VirtualLoop
        let executor: VirtualExecutor
        let broker: Broker
        let shards: [Shard]
        let links: ClusterService.Links
        let service: ClusterService
        /// The other members that this process or an earlier one has met.
        var members: [KnownMember]
        var hasUnstoredMembers = false

        init(
            epoch: UInt64,
            loop: VirtualLoop,
            executor: VirtualExecutor,
            broker: Broker,
            service: ClusterService
        ) {
            self.epoch = epoch
            self.startedAt = loop.time.now
            self.loop = loop
            self.executor = executor
            self.broker = broker
            self.shards = loop.time.onAllLoops { broker.shards.map(\.value) }
            self.links = service.state.value
            self.service = service
            self.members = broker.storedMembers
        }

        var hub: LinkHub { self.links.hub }
        var failover: FailoverCoordinator { self.links.failover }
        var shard: Shard { self.shards[Shard.linkShard] }
        var sessions: [Session] { self.shards.flatMap { $0.sessions.values } }

        /// During a takeover two shards can have an entry for the client. The one in use is preferred.
        func session(of client: ClientID) -> Session? {
            var found: Session?
            for shard in self.shards where found?.phase != .present { found = shard.sessions[client] ?? found }
            return found
        }
    }

    init(index: Int, hasDisk: Bool, simulation: ClusterSimulation) {
        self.index = index
        self.host = index
        self.name = "n\(index)"
        self.disk = hasDisk ? VirtualDisk() : nil
        self.diskDelayMaxMilliseconds = [0.2, 5, 40][Int.random(in: 0..<3, using: &simulation.generator)]
        self.simulation = simulation
        self.clock = VirtualClock(time: simulation.time, name: self.name, using: &simulation.generator)
        if simulation.hasAccurateClocks { self.clock.synchronize() }
    }

    var site: VirtualSite { .node(self.index) }
    var isAlive: Bool { self.process != nil }
    var linkAddress: SocketAddress {
        get throws { try VirtualNetwork.address(ofNode: self.host, port: 7947) }
    }
    var clientAddress: SocketAddress {
        get throws { try VirtualNetwork.address(ofNode: self.host, port: 1883) }
    }

    /// Starts a process, and tells the simulation when it has joined or has failed to start.
    func begin() {
        let loop = VirtualLoop(self.simulation.time)
        let executor = VirtualExecutor(loop)
        self.start = (loop, executor)
        Task(executorPreference: executor) {
            do {
                // The boot epoch comes from the wall clock, and must be unique in the run. On a collision, advance the
                // clock rather than the epoch, so that the epoch stays equal to the one that the broker stores.
                while !self.claimEpoch(self.clock.milliseconds) { self.clock.skipMillisecond() }
                let broker = try await self.makeBroker(loop, executor)
                // At this point a real data directory gets its ID, and so stops being an unused backup.
                if broker.announcedBatch != broker.lastStoredBatch {
                    try await self.disk?.write([.delete(.setting(Stored.Setting.directoryOriginName))], isDurable: true)
                }
                let found = try await self.findReplicas()
                guard !loop.isDead else { return }
                self.process = try self.join(broker, found: found, loop, executor)
                self.start = nil
                self.simulation.onStarted(self)
            } catch {
                if !loop.isDead { self.simulation.reportViolation("\(self.name) cannot start: \(error)") }
            }
        }
    }

    /// Returns false if another node has used this boot epoch.
    private func claimEpoch(_ epoch: UInt64) -> Bool {
        guard self.simulation.epochNodes[epoch, default: self.index] == self.index else { return false }
        self.simulation.epochNodes[epoch] = self.index
        return true
    }

    private func findReplicas() async throws -> [ReplicaGenerations] {
        var replicas: [StoredReplica] = []
        for storage in self.storedReplicas {
            if let replica = try await StoredReplica(storage: storage, directory: nil) { replicas.append(replica) }
        }
        return await ReplicaGenerations.group(replicas, in: nil, self.logger)
    }

    /// Replaces the data directory of a stopped node, which loses its replicas.
    func replaceDisk(with disk: VirtualDisk) {
        self.disk = disk
        self.storedReplicas = []
        self.simulation.faults.diskReplacements[self.index] = self.simulation.time.now
    }

    /// Creates a broker as `Broker.make` does, but on the virtual loop.
    func makeBroker(
        _ loop: VirtualLoop,
        _ executor: VirtualExecutor,
        _ configuration: BrokerConfiguration? = nil
    ) async throws -> Broker {
        let clock = self.clock
        let now = clock.reading
        var configuration = configuration ?? self.configuration
        let loops = configuration.promotion == nil ? self.simulation.shardLayout.makeLoops(first: loop) : [loop]
        configuration.shards = loops.count
        if loops.count > 1 { self.simulation.log("\(self.name) has \(loops.count) shards") }
        // A node without a disk still needs storage to replicate.
        if case .none = configuration.storage,
            let disk: any Storage = self.disk ?? (self.hasReplicas ? MemoryStorage.forReplication() : nil)
        {
            let storage = VirtualStorage(
                disk: disk,
                loop: loop,
                simulation: self.simulation,
                delayMaxMilliseconds: self.disk == nil ? 0 : self.diskDelayMaxMilliseconds,
                identifiers: StorageIdentifiers(self.simulation),
                drive: self.drive
            )
            configuration.storage = .custom(storage)
        }
        let storage = try await BrokerStorage.open(configuration, at: now)
        let shared = BrokerShared(
            configuration: configuration,
            access: try AccessControl(configuration),
            storage: storage?.writer,
            eventLoops: loops,
            clock: storage?.clock ?? MonotonicClock(startMilliseconds: now.wallMilliseconds, at: now.uptime),
            wallClock: { clock.milliseconds },
            boot: now.boot,
            seed: self.simulation.generator.next()
        )
        try await storage?.loadRetained(into: shared)
        let shards = loop.time.onAllLoops { loops.indices.map { Broker.makeShard($0, on: loops[$0], shared) } }
        // A node that had replicas loads its sessions only after asking its peers whether they were adopted.
        if configuration.promotion != nil || storage?.hadReplicas != true {
            try await storage?.loadSessions(into: shards, shared)
        } else {
            storage?.writer.hold()
        }
        return Broker(
            shared: shared,
            shards: shards,
            group: loop,
            storage: storage,
            identity: storage?.identity ?? BrokerIdentity(configuration, nowMilliseconds: now.wallMilliseconds),
            executor: executor
        )
    }

    /// Opens the links, and accepts clients once the node has the tables of the others.
    private func join(
        _ broker: Broker,
        found: [ReplicaGenerations],
        _ loop: VirtualLoop,
        _ executor: VirtualExecutor
    ) throws -> Process {
        // As in gossip, the boot epoch grows even if the clock was set back since the last start.
        self.epoch = max(self.epoch + 1, broker.identity.bootEpoch)
        while !self.claimEpoch(self.epoch) { self.epoch += 1 }
        let replicas = self.replicaConfiguration(of: broker)
        self.tags = replicas.tags
        let transport = VirtualTransport(
            network: self.simulation.network,
            loop: loop,
            site: self.site,
            address: try self.linkAddress
        )
        var configuration = self.clusterConfiguration
        if broker.hadReplicas { configuration.lastBootEpoch = broker.lastBootEpoch }
        let links = ClusterService.makeLinks(
            of: broker,
            configuration,
            transport: transport,
            generator: SplitMix64(seed: self.simulation.generator.next()),
            onForgotten: { _ in },
            onDead: { [unowned self] in self.simulation.membership.confirmDead($0, epoch: $1, by: self) }
        )
        if self.hasReplicas {
            configuration.replicas = replicas
            links.value.beginReplication(
                of: broker,
                configuration,
                found: found,
                spaceMonitor: ReplicaSpaceMonitor(always: nil),
                factory: VirtualPromotedReplicaMaker(node: self, host: broker, loop: loop, processExecutor: executor)
            )
        }
        let service = ClusterService(
            broker: broker,
            state: links,
            linkAddress: transport.address,
            replicaTags: replicas.tags
        )
        self.simulation.checkInvariants(of: links.value, broker)
        _ = links.value.hub.listen(host: "", port: 0)
        let listener = try ListenerContext(.init(host: "127.0.0.1", port: 1883), of: broker.shared.configuration)
        let address = try self.clientAddress
        let network = self.simulation.network
        let site = self.site
        let loops = broker.shards.compactMap { $0.eventLoop as? VirtualLoop }
        let pickLoop = { [unowned self] in self.simulation.shardLayout.pick(loops) }
        let lifecycle = self.lifecycle(of: service, on: loop)
        let loadsSessions = broker.hadReplicas
        let listen = NIOLoopBound<() -> Void>(
            {
                network.listen(at: address, site: site, loop: pickLoop) { channel in
                    for own in broker.shards where own.eventLoop === channel.eventLoop {
                        let connection = Connection(shard: own.value, listener: listener)
                        try channel.pipeline.syncOperations.addHandler(connection)
                    }
                }
            },
            eventLoop: loop
        )
        Task(executorPreference: executor) {
            _ = await lifecycle.join(loadsSessions: loadsSessions, gracePeriod: nil)
            if !loop.isDead { await broker.acceptClients() }
            guard !loop.isDead else { return }
            listen.value()
            self.isServing = true
            self.simulation.log("\(self.name) accepts clients")
        }
        return Process(epoch: self.epoch, loop: loop, executor: executor, broker: broker, service: service)
    }

    /// Call this before replication begins, which advances the batch number.
    private func replicaConfiguration(of broker: Broker) -> ReplicaConfiguration {
        var replicas = ReplicaConfiguration(count: self.simulation.replicas, hasStorage: self.disk != nil)
        replicas.isAutomatic = self.simulation.script == .deathAfterJoin
        if self.disk != nil { replicas.lastBootEpoch = broker.lastBootEpoch }
        replicas.lastBatch = broker.announcedBatch
        replicas.withoutReplica = self.simulation.pair?.withoutReplica ?? .degrade
        return replicas
    }

    /// Each promoted replica has its own port.
    func promotedReplicaTransport(_ loop: VirtualLoop) throws -> VirtualTransport {
        self.promotedReplicaCount += 1
        self.promotedReplicaLoop = loop
        let address = try VirtualNetwork.address(ofNode: self.host, port: 20_000 + self.promotedReplicaCount)
        return VirtualTransport(network: self.simulation.network, loop: loop, site: self.site, address: address)
    }

    /// The lost messages that all of this node's processes have counted for their alerts.
    var lossCounts: (inQueues: Int, onLinks: Int) {
        (self.earlierProcesses + [self.process].compactMap(\.self)).reduce((0, 0)) { sum, process in
            let discards = process.shard.shared.discards.withLock { $0 }.totals.filter(\.key.isLoss).values
            return (sum.0 + Int(discards.reduce(0, +)), sum.1 + Int(process.hub.totals.undeliverable))
        }
    }

    /// Kills the process.
    func end() {
        guard let process = self.process else { return }
        process.loop.isDead = true
        if self.disk != nil {
            let replicas: [any Storage] = process.failover.hostedReplicas?.stores.compactMap(\.completeStorage) ?? []
            let promoted: [any Storage] =
                process.failover.promotions?.promoted.values.compactMap(\.replica?.storage) ?? []
            self.storedReplicas = replicas + promoted
        }
        self.isServing = false
        self.isClosingLinks = false
        self.hasLeft = false
        self.offloadedCount += process.hub.workers?.offloadedCount ?? 0
        self.earlierProcesses.append(process)
        self.process = nil
    }

    /// Discards unsynced writes of the database and the replicas. Must be called after `end`.
    func losePower() {
        self.disk?.losePower(using: &self.simulation.diskGenerator)
        for case let replica as VirtualDisk in self.storedReplicas {
            replica.losePower(using: &self.simulation.diskGenerator)
        }
    }

    /// Releases all processes at the end of the simulation.
    func forget() {
        self.end()
        self.start?.loop.isDead = true
        self.start?.executor.end()
        for process in self.earlierProcesses {
            process.broker.storage?.host.close()
            process.failover.finishStartupCheck()
            process.hub.finishFirstSync(false)
            process.executor.end()
            process.links.migrations = nil
            process.links.host.onFirstPeer = nil
        }
    }

    private var configuration: BrokerConfiguration {
        var configuration = BrokerConfiguration()
        configuration.name = self.name
        configuration.showsStorage = self.disk != nil
        configuration.maximumConnections = 1000
        // `$SYS` topics are paced by the real clock.
        configuration.systemInterval = .zero
        if self.simulation.script == .slowSubscriber {
            configuration.maximumQueuedMessages = ClusterSimulation.smallQueueLimit
            configuration.maximumInflight = 1
        }
        if self.simulation.script == .replacedWorkers { configuration.queueMemoryBytes = 512 }
        if [.presumedWills, .lateRefutation, .willAfterFalseWill].contains(self.simulation.script) {
            configuration.failoverWillDelay = .seconds(2)
        }
        self.simulation.pair?.apply(to: &configuration)
        configuration.logger = self.logger
        return configuration
    }

    var clusterConfiguration: ClusterConfiguration {
        var configuration = ClusterConfiguration(name: self.name, bootEpoch: self.epoch, logger: self.logger)
        configuration.links.compressionLevel = self.simulation.isCompressed ? 1 : nil
        // Simulated batches are small. These limits send some of them to other loops, and keep some on the link loop.
        configuration.links.offload.messagesMin = 1 + Int(self.simulation.seed % 3) / 2
        configuration.links.offload.segmentBytesMin = 40
        configuration.links.offload.busyBytes = 0
        // The timeout is shorter than a stall, so that the link loop takes jobs back.
        if self.simulation.seed % 4 < 2 { configuration.links.offload.timeout = .milliseconds(2) }
        if self.simulation.script == .deepOutbox {
            configuration.links.sender.bytesMax = ClusterSimulation.smallLinkBytes
        }
        configuration.paging = self.simulation.pagingSettings
        configuration.replicas.withoutReplica = self.simulation.pair?.withoutReplica ?? .degrade
        return configuration
    }

    var logger: Logger {
        var log = TraceLog(node: self.name, simulation: self.simulation)
        if !self.simulation.recordsTrace { log.logLevel = .notice }
        return Logger(label: self.name) { _ in log }
    }
}

/// Adds the node's log to the trace. The simulation's only thread owns it.
private struct TraceLog: LogHandler, @unchecked Sendable {
    let node: String
    unowned let simulation: ClusterSimulation
    var logLevel = Logger.Level.trace
    var metadata: Logger.Metadata = [:]

    init(node: String, simulation: ClusterSimulation) {
        self.node = node
        self.simulation = simulation
    }

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { self.metadata[key] }
        set { self.metadata[key] = newValue }
    }

    func log(event: LogEvent) {
        self.simulation.checkPagingTimeout(at: self.node, event.metadata ?? [:])
        guard self.simulation.recordsTrace else { return }
        let facts = (event.metadata ?? [:]).sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value)" }
        self.simulation.log("\(self.node) \(event.level): \(event.message) \(facts.joined(separator: " "))")
    }
}

/// Creates promoted replicas on their own loops, in the process that holds the replica.
private struct VirtualPromotedReplicaMaker: PromotedReplicaFactory, @unchecked Sendable {
    unowned let node: VirtualNode
    let host: Broker
    let loop: VirtualLoop
    let processExecutor: VirtualExecutor

    var executor: (any TaskExecutor)? { self.processExecutor }

    var replicaStorage: StoredReplica.StorageFactory? {
        guard self.node.disk != nil else { return nil }
        return { VirtualDisk(on: self.node.drive) }
    }

    func make(_ replica: StoredReplica, willsHeldSeconds: UInt32) async throws -> PromotedReplica {
        self.node.simulation.ledger.opened.insert(replica.header.epoch)
        let now = self.host.nowMilliseconds.shifted(by: -replica.header.shift)
        let clock = StoredClock(self.node.clock.reading, monotonicMilliseconds: now)
        try await replica.storage.write([.put(.setting(clock.setting))], isDurable: false)
        let name = PromotedReplica.name(of: replica.header.process, at: self.node.name)
        let failedPrimaries = replica.freed.failedPrimaries(replica.header.epoch)
        let configuration = self.host.promotedReplicaConfiguration(
            name,
            replica.storage,
            willsHeldSeconds,
            failedPrimaries,
            batch: replica.header.position.batch,
            rank: replica.rank
        )
        let loop = VirtualLoop(self.loop.time, inProcessOf: self.loop)
        let broker = try await self.node.makeBroker(loop, self.processExecutor, configuration)
        broker.reportDiscards(to: self.host)
        let cluster = try await ClusterService.start(
            broker: broker,
            configuration: PromotedReplica.configuration(of: broker.identity, from: self.node.clusterConfiguration),
            sharedRetained: self.host.retained,
            transport: self.node.promotedReplicaTransport(loop),
            generator: SplitMix64(seed: replica.header.epoch)
        )
        self.node.simulation.checkInvariants(of: cluster.state.value, broker)
        return PromotedReplica(replica, broker: broker, cluster: cluster, isPrimaryDead: willsHeldSeconds == 0)
    }
}
