package import Cluster
import DunlinBridge
import DunlinBridgeCore
package import DunlinControl
package import Gossip
public import LocalBroker
import Logging
import NIOCore
public import ServiceLifecycle
import Support
import Synchronization

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A cluster member, which runs a broker, cluster links and gossip.
///
/// These start in that order and stop in reverse. The node leaves signals, standard output and the logging system to
/// your application. Call `prepareProcess(shards:)` to tune the process as the `node` command does.
public final class ClusterNode: Service {
    /// The node's own broker. To stop it, stop the node.
    public let broker: Broker
    /// Nil for a node without links.
    package let cluster: ClusterService?
    /// Nil for a standalone node.
    package let gossip: GossipNode?
    let configuration: ClusterNodeConfiguration
    let fatalErrorLatch: FatalErrorLatch
    let memberFeed: MemberFeed
    let retainedRoom: RetainedRoomExchange
    let bridgeService: BridgeService
    let directoryService: DirectoryService
    let alertMonitor: AlertMonitor
    let healthService: HealthService
    /// Nil without a virtual address.
    let virtualAddress: VirtualAddressService?
    /// Nil without links or replayed topics.
    let replayService: ReplayService?
    package let peerHistories = PeerStatisticsRecorder()
    let handover: HandoverResult = HandoverResult()
    let state = Mutex(State())

    struct State {
        var isServing = false
        /// The addresses of the node's services other than its own listeners, by name.
        var otherAddresses: [String: String] = [:]
        /// The recent events and log lines; nil unless they are recorded.
        var history: RecentEvents?
        /// The settings with which the node was started; empty if an application created the configuration in code.
        var settings: [SettingsRequest.Item] = []
        /// The keys of the settings that `node check` compares. An embedded node has no settings, and compares none.
        var comparedSettings: [String] = []
        /// The node has announced its stop and will soon redirect its clients.
        var isLeaving = false
        /// Handles a request to stop. Nil if only the application can stop the node.
        var requestStop: (@Sendable () -> Void)?
        /// Adds the console's handlers for requests from authenticated peers.
        var addConsoleHandlers: (@Sendable (inout ControlRouter) -> Void)?
        /// The task that stops the node, once it has started.
        var stop: Task<Void, Never>?
    }

    private init(
        _ configuration: ClusterNodeConfiguration,
        broker: Broker,
        cluster: ClusterService?,
        gossip: GossipNode?,
        fatalErrorLatch: FatalErrorLatch,
        memberFeed: MemberFeed,
        retainedRoom: RetainedRoomExchange,
        bridges: [BridgePlan]
    ) {
        self.configuration = configuration
        self.broker = broker
        self.cluster = cluster
        self.gossip = gossip
        self.fatalErrorLatch = fatalErrorLatch
        self.memberFeed = memberFeed
        self.retainedRoom = retainedRoom
        let alertFile = AlertFile(directory: configuration.dataPath, logger: configuration.logger)
        self.alertMonitor = AlertMonitor(stored: alertFile.stored, broker: broker, logger: configuration.logger)
        self.healthService = HealthService(monitor: self.alertMonitor, file: alertFile, logger: configuration.logger)
        self.directoryService = DirectoryService(
            broker: broker,
            cluster: cluster,
            gossip: gossip,
            support: configuration.directorySupport,
            logger: configuration.logger
        )
        self.virtualAddress = configuration.virtualAddress.flatMap { IPv4Address($0) }.map {
            VirtualAddressService($0, broker: broker, dataPath: configuration.dataPath, logger: configuration.logger)
        }
        self.replayService =
            configuration.failoverReplayFilters.isEmpty
            ? nil : cluster.map { ReplayService(broker: broker, cluster: $0) }
        var peers: BridgePeers?
        if let cluster, let gossip {
            let stored: Set<String> = Set(broker.storedMembers.map(\.name)).subtracting([broker.identity.name])
            peers = BridgePeers(cluster: cluster, gossip: gossip, feed: memberFeed, storedMembers: stored)
        }
        self.bridgeService = BridgeService(plans: bridges, broker: broker, cluster: peers, logger: configuration.logger)
    }

    /// The name by which other nodes know this one.
    public var name: String { self.broker.identity.name }

    var logger: Logger { self.configuration.logger }

    // MARK: Starting

    /// Starts a node, and returns once it has synchronized with its peers and accepts clients.
    ///
    /// If no peer responds within two seconds, the node starts alone and keeps trying to join.
    ///
    /// - Throws: `BrokerError` or ``ClusterNodeError`` if the node cannot start. All its resources are then released.
    public static func start(_ configuration: ClusterNodeConfiguration) async throws -> ClusterNode {
        let node = try await Self.open(configuration)
        if await node.serve() { return node }
        await node.stop()
        throw node.fatalErrorLatch.error ?? CancellationError()
    }

    /// Starts the broker, links and gossip, and announces this node to the cluster. `serve` or `run` must follow.
    ///
    /// - Parameter bindsListeners: false for a node that is only opened to import data, and then stopped.
    package static func open(
        _ requested: ClusterNodeConfiguration,
        bindsListeners: Bool = true
    ) async throws -> ClusterNode {
        try requested.withSafeClusterPorts().validate()
        let bridges: [BridgePlan] = try requested.bridgePlans()
        let security = ClusterSecurity(requested)
        let secrets = try security.readAtStart(logger: requested.logger)
        let broker = try await Broker.make(
            configuration: requested.brokerConfiguration(defaultName: Self.defaultName(bind: requested.bindHost)),
            loadsSessions: requested.replicaCount == 0
        )
        let fatalErrorLatch = FatalErrorLatch(logger: requested.logger)
        let memberFeed = MemberFeed()
        var cluster: ClusterService?
        do {
            let configuration: ClusterNodeConfiguration = try Self.securingClusterPorts(requested, of: broker)
            try configuration.checkBridgeFiles(node: broker.identity.name)
            try await Self.awaitWritableDisk(configuration, broker)
            if requested.replicaCount > 0, !configuration.checksFailoverAtStartup(of: broker) {
                _ = try await broker.loadSessions(taken: nil)
            }
            if configuration.hasLinks, let port = configuration.linkPort {
                cluster = try await ClusterService.start(
                    broker: broker,
                    configuration: configuration.clusterConfiguration(port: port, of: broker, secrets.links)
                )
            }
            if let path: String = configuration.dataPath {
                cluster?.onDataRetired { fatalErrorLatch.fail(Self.retireData(in: path)) }
            }
            if bindsListeners { try await broker.bindListeners() }
            let notice = FirstPeerNotice(configuration)
            let retainedRoom = RetainedRoomExchange(broker)
            let gossip = try await Self.startGossip(configuration, secrets.keyRing, broker, cluster, retainedRoom) {
                event in
                notice.onMembership(event)
                if let change = ClusterMemberEvent(event) { memberFeed.notify(change) }
                if case .nameConflict(let name, let holder, _, localIsRefused: true) = event {
                    fatalErrorLatch.fail(.nameTaken(name, holder: holder))
                }
            }
            if let gossip { security.watch(broker, cluster: cluster, gossip: gossip, logger: configuration.logger) }
            let node = ClusterNode(
                configuration,
                broker: broker,
                cluster: cluster,
                gossip: gossip,
                fatalErrorLatch: fatalErrorLatch,
                memberFeed: memberFeed,
                retainedRoom: retainedRoom,
                bridges: bridges
            )
            node.monitorCertificates()
            // The alerts are stored now, because the next start could not detect corruption that this start has
            // repaired.
            await node.healthService.store()
            node.servePeerRequests()
            return node
        } catch {
            await cluster?.stop()
            await broker.stop()
            throw ClusterNodeError(error) ?? error
        }
    }

    /// Returns the configuration in effect, which also depends on what the node has stored.
    private static func securingClusterPorts(
        _ requested: ClusterNodeConfiguration,
        of broker: Broker
    ) throws -> ClusterNodeConfiguration {
        let configuration: ClusterNodeConfiguration = try requested.withSafeClusterPorts(
            for: broker.restrictions,
            members: broker.storedMembers.filter { $0.name != broker.identity.name }
        )
        if configuration.gossipPort != requested.gossipPort {
            configuration.logger.notice(
                """
                the cluster ports are closed, because this node has logins or an ACL but no cluster key; to form a \
                cluster, \(configuration.protectionAdvice)
                """
            )
        }
        return configuration
    }

    /// The host's name, with the bind address if there is one: several nodes may run on one host.
    package static func defaultName(bind: String?) -> String {
        var buffer = [UInt8](repeating: 0, count: 256)
        let isKnown = buffer.withUnsafeMutableBytes { bytes in
            guard let base = bytes.assumingMemoryBound(to: CChar.self).baseAddress else { return false }
            return gethostname(base, bytes.count - 1) == 0
        }
        let name = String(decoding: buffer.prefix { $0 != 0 }, as: UTF8.self)
        let host = isKnown && !name.isEmpty ? name : "node"
        guard let bind, bind != "0.0.0.0", bind != "::" else { return host }
        return "\(host)-\(bind)"
    }

    /// Raises the process's open file limit and tunes the memory allocator for a broker.
    ///
    /// Call this method first, and only in a process whose main purpose is to run the broker.
    public static func prepareProcess(shards: Int? = nil) {
        FileDescriptors.raiseLimit()
        ProcessMemory.tuneAllocator(shards: shards)
    }

    /// Synchronizes with the peers, then accepts clients.
    ///
    /// - Returns: false if the node must stop before it has accepted any.
    package func serve() async -> Bool {
        if let cluster, let gossip { await self.waitForOthers(cluster, gossip) }
        if !self.isEnding { await self.replayService?.start(self.configuration, on: self.statusCollector) }
        // Bridges subscribe first, so that they miss no message of the first clients.
        if !self.isEnding { await self.bridgeService.start(unless: { self.isEnding }) }
        guard !self.isEnding else { return false }
        await self.virtualAddress?.start(on: self.statusCollector) { [health = self.healthService] in
            await health.requestSurvey()
        }
        await self.broker.acceptClients()
        self.state.withLock { $0.isServing = true }
        let addresses = self.addresses
        let listeners = self.configuration.broker.listeners.map { "\($0.name)=\(addresses[$0.name] ?? "off")" }
            .joined(separator: " ")
        if let mark: Int = self.broker.memoryMarkBytes {
            self.logger.info("the memory high-water mark is \(mark >> 20) MiB (setting: --memory-mark)")
        }
        self.logger.info("Dunlin \(BrokerVersion.current), node \(self.name), accepting clients: \(listeners)")
        await self.healthService.start(on: self)
        return true
    }

    /// Whether the current task is cancelled or shutting down, or the node has failed.
    var isEnding: Bool { Task.isShuttingDownGracefully || Task.isCancelled || self.fatalErrorLatch.error != nil }

    // MARK: Running

    /// Hooks through which the caller takes part in `run`.
    package struct RunOptions: Sendable {
        /// Called when the node serves clients.
        package var onServing: @Sendable () async -> Void = {}
        /// Runs the drain, and may cancel it to stop waiting.
        package var drain: @Sendable (@escaping @Sendable () async -> Void) async -> Void = { await $0() }
        /// A phrase for the log that explains how to stop waiting for the drain.
        package var drainHint = ""
        /// Called when no client is left, before the node leaves the cluster.
        package var onClientsDisconnected: @Sendable () async -> Void = {}
        /// Called before the node stops because of its disk. It may end the process instead.
        package var onDiskFault: @Sendable (ClusterNodeError) -> Void = { _ in }

        package init() {}
    }

    /// Runs until the service group shuts down, then redirects clients to other nodes and stops.
    ///
    /// If the task is cancelled, the node stops without waiting for clients.
    ///
    /// - Throws: ``ClusterNodeError`` if another node has this node's name, or its data directory is failing, corrupt
    ///   or retired.
    public func run() async throws { try await self.run(RunOptions()) }

    /// Like `run()`, but first starts serving clients if necessary.
    package func run(_ runOptions: RunOptions) async throws {
        var isServing = self.state.withLock(\.isServing)
        if !isServing { isServing = await self.serve() }
        if isServing { await runOptions.onServing() }
        let watch = Task { await self.watchDisk() }
        await self.fatalErrorLatch.wait()
        watch.cancel()
        await watch.value
        if let error = self.fatalErrorLatch.error,
            [.storageFailing, .storageCorrupt, .dataRetired].contains(error.code)
        {
            if error.code == .storageCorrupt { await self.healthService.store() }
            runOptions.onDiskFault(error)
            await self.abandon()
            throw error
        }
        // A node that never served clients has none to drain, and keeps its stored sessions. A node that has lost its
        // name also keeps its sessions, because no peer would accept them.
        if isServing, self.fatalErrorLatch.error?.code != .nameTaken {
            await runOptions.drain {
                await self.announceEnd(hint: runOptions.drainHint)
                await self.drain(hint: runOptions.drainHint)
            }
        }
        await self.lifecycle().closeClients()
        await self.handover.waitUntilReported()
        await runOptions.onClientsDisconnected()
        await self.stop()
        if let error = self.fatalErrorLatch.error { throw error }
    }

    /// Closes all client connections, leaves the cluster and releases all resources.
    ///
    /// You can call this method more than once. Every call returns when the node has stopped.
    public func stop() async {
        // A separate task, so that cancelling the caller cannot interrupt the graceful leave.
        let task = self.state.withLock { state in
            let task = state.stop ?? Task { await self.end() }
            state.stop = task
            return task
        }
        await task.value
    }

    private func end() async {
        await self.lifecycle().stop()
        await self.healthService.store()
        self.fatalErrorLatch.end()
        self.memberFeed.end()
    }
}
