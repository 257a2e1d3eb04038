package import DunlinClusterCore
package import Gossip
package import LocalBroker
package import NIOCore
import Support
import Synchronization

/// Makes a local broker part of a cluster: opens a link to each member, and connects the links, the broker and gossip.
///
/// ```swift
/// let cluster = try await ClusterService.start(broker: broker, configuration: configuration)
/// gossip.tags[ClusterService.linkTag] = String(cluster.linkPort)
/// let ring = try await GossipNode.start(gossip) { cluster.onMembership($0) }
/// cluster.follow(ring)
/// ```
package final class ClusterService: Sendable {
    /// The gossip tag with a member's link port.
    package static let linkTag = "link"
    /// The gossip tag of a member that accepts no more clients.
    package static let drainingTag = "draining"
    /// The tag with a member's `DataDirectoryID`.
    package static let directoryTag: String = "data.id"

    let loop: any EventLoop
    let state: NIOLoopBound<Links>
    private let gossip: GossipReference
    private let rejection: LinkRejection
    let broker: Broker
    /// The gossip tags that announce this node's replication settings.
    package let replicaTags: [String: String]
    /// Where links are accepted.
    package let linkAddress: SocketAddress

    /// Owned by the link loop.
    final class Links {
        let host: ClusterHost
        let hub: LinkHub
        let failover: FailoverCoordinator
        let requests: PeerRequests
        /// Set by `makeLinks`.
        var migrations: MigrationShell?
        /// Nil without replicas.
        var replication: ReplicationShell?
        /// Set in a promoted replica that has handed over its sessions.
        var outboxTransfer: OutboxTransfer?

        init(host: ClusterHost, hub: LinkHub, failover: FailoverCoordinator, requests: PeerRequests) {
            self.host = host
            self.hub = hub
            self.failover = failover
            self.requests = requests
        }
    }

    /// The gossip node that is told of members that are proven dead; nil until `follow` is called.
    final class GossipReference: Sendable {
        private let node = Mutex<GossipNode?>(nil)

        func set(_ node: GossipNode?) {
            self.node.withLock { $0 = node }
        }

        func forget(_ name: String) {
            guard let node = self.node.withLock({ $0 }) else { return }
            Task { _ = await node.removeDeparted(name) }
        }

        func confirmDead(name: String, epoch: UInt64) {
            self.node.withLock { $0 }?.confirmDead(name: name, bootEpoch: epoch)
        }
    }

    /// Wraps links that were made with `makeLinks`.
    init(
        broker: Broker,
        state: NIOLoopBound<Links>,
        gossip: GossipReference = GossipReference(),
        rejection: LinkRejection = LinkRejection(),
        linkAddress: SocketAddress,
        replicaTags: [String: String]
    ) {
        self.broker = broker
        self.loop = broker.linkLoop
        self.state = state
        self.gossip = gossip
        self.rejection = rejection
        self.linkAddress = linkAddress
        self.replicaTags = replicaTags
    }

    package var linkPort: Int { self.linkAddress.port ?? 0 }

    /// Whether mismatched link credentials exclude this node from its cluster. Safe on any thread.
    package var isRejected: Bool { self.rejection.isRejected }

    // MARK: Starting and stopping

    /// Accepts links from now on. Call it before the broker has clients.
    ///
    /// - Parameters:
    ///   - sharedRetained: for a promoted replica, the retained messages of its host.
    ///   - transport: creates the connections; nil for sockets.
    package static func start(
        broker: Broker,
        configuration: ClusterConfiguration,
        sharedRetained: RetainedStore? = nil,
        transport: (any LinkTransport & Sendable)? = nil,
        generator: any RandomNumberGenerator & Sendable = SystemRandomNumberGenerator()
    ) async throws -> ClusterService {
        guard (1...255).contains(configuration.name.utf8.count) else {
            throw ClusterError.invalidName(configuration.name)
        }
        // Peers must treat a node with a repaired database as empty, so that they promote their replicas of its
        // storage.
        let lastBootEpoch: UInt64 = broker.isStorageIncomplete ? 0 : broker.lastBootEpoch
        var adjusted: ClusterConfiguration = configuration.resuming(after: lastBootEpoch, batch: broker.announcedBatch)
        if transport == nil, adjusted.links.localLinks == nil { adjusted.links.localLinks = LocalLinks() }
        let configuration: ClusterConfiguration = adjusted
        let loop = broker.linkLoop
        let gossip = GossipReference()
        let bound = try await loop.submit {
            Self.makeLinks(
                of: broker,
                configuration,
                sharedRetained: sharedRetained,
                transport: transport,
                generator: generator,
                onForgotten: gossip.forget,
                onDead: gossip.confirmDead
            )
        }.get()
        if configuration.replicas.count > 0 { try await Self.beginReplication(of: broker, bound, configuration) }
        do {
            let rejection: LinkRejection = LinkRejection()
            let address = try await loop.flatSubmit { () -> EventLoopFuture<SocketAddress> in
                bound.value.hub.rejection = rejection
                return bound.value.hub.listen(host: configuration.bindHost, port: configuration.linkPort)
            }.get()
            return ClusterService(
                broker: broker,
                state: bound,
                gossip: gossip,
                rejection: rejection,
                linkAddress: address,
                replicaTags: configuration.replicas.tags
            )
        } catch {
            throw ClusterError.cannotListen(
                host: configuration.bindHost,
                port: configuration.linkPort,
                reason: ListenFailure.reason(error)
            )
        }
    }

    /// Connects the broker, the links and session migration. Call it on the link loop.
    ///
    /// - Parameters:
    ///   - transport: creates the connections; nil for sockets.
    ///   - onForgotten: called on the link loop when a peer reports that the operator has forgotten a member.
    ///   - onDead: called on the link loop when a member's process is proven dead.
    static func makeLinks(
        of broker: Broker,
        _ configuration: ClusterConfiguration,
        sharedRetained: RetainedStore? = nil,
        transport: (any LinkTransport)? = nil,
        generator: any RandomNumberGenerator = SystemRandomNumberGenerator(),
        onForgotten: @escaping (_ name: String) -> Void,
        onDead: @escaping (_ name: String, _ epoch: UInt64) -> Void
    ) -> NIOLoopBound<Links> {
        let loop = broker.linkLoop
        let host = ClusterHost(
            broker: broker,
            sharedRetained: sharedRetained,
            logger: configuration.logger,
            onDead: onDead
        )
        let hub = LinkHub(
            loop: loop,
            configuration: configuration.links,
            host: host,
            logger: configuration.logger,
            scheduler: broker.linkJobScheduler,
            transport: transport,
            generator: generator
        )
        hub.workers = LinkWorkers(loops: broker.shardLoops, broker: broker, limits: configuration.links.offload)
        let failover: FailoverCoordinator = FailoverCoordinator(hub, onPeerForgot: onForgotten)
        let requests: PeerRequests = PeerRequests(failover)
        for position in broker.peerPositions { hub.restore(position) }
        failover.startupCheck = configuration.lastBootEpoch.map { StartupFailoverCheck(bootEpoch: $0) }
        let links = NIOLoopBound(Links(host: host, hub: hub, failover: failover, requests: requests), eventLoop: loop)
        let routes = RouteObserver(links)
        var settings = MigrationCore.Settings()
        settings.holderTimeout = configuration.failureDetectionTimeout
        settings.paging = configuration.paging
        settings.takesBack = configuration.replicas.withoutReplica == .degrade
        let migrations = MigrationShell(
            broker: broker,
            failover: failover,
            settings: settings,
            routes: routes,
            freeDiskBytes: configuration.freeDiskBytes
        )
        links.value.migrations = migrations
        failover.broker = broker
        failover.onStart(of: broker)
        host.outbox = failover.outbox
        host.onFirstPeer = { [unowned hub] in
            hub.ownTableChanged(broker.observe(routes).map(TableChange.init))
            broker.setSessionClaims(ClaimForwarder(NIOLoopBound(migrations, eventLoop: loop)))
        }
        return links
    }

    /// From now on, reports the members that are proven dead or forgotten to this gossip node.
    package func follow(_ gossip: GossipNode) {
        self.gossip.set(gossip)
    }

    /// Sends the queued messages and closes all links gracefully. The replicas receive everything that is stored by
    /// then. The broker must still be running.
    package func stop() async {
        self.gossip.set(nil)
        if !self.replicaTags.isEmpty { await self.endPromotedReplicas() }
        // The call fails only if the link loop has shut down, and then there are no links.
        try? await self.loop.flatSubmit {
            self.state.value.beginEndingReplication()
            return self.state.value.hub.stop()
        }.get()
        if !self.replicaTags.isEmpty { await self.endReplication() }
    }

    /// Learns from the known members whether this node's sessions were adopted while it was down. If no member is known
    /// yet, it waits for the first.
    ///
    /// - Parameter gracePeriod: how long to wait for a first member; nil for `timeout`.
    /// - Returns: the record of the failover in which another node adopted the sessions; nil if there was none.
    package func checkForFailover(
        within timeout: TimeAmount,
        orAloneFor gracePeriod: TimeAmount? = nil
    ) async -> LinkHello.FailoverRecord? {
        // The call fails only if the link loop has shut down.
        (try? await self.loop.flatSubmit {
            self.state.value.failover.whenStartupCheckFinishes(within: timeout, orAloneFor: gracePeriod)
        }.get()) ?? nil
    }

    /// Starts opening and accepting links, if that was deferred until the broker had loaded its sessions.
    package func beginLinks() {
        self.loop.execute { self.state.value.failover.beginLinks() }
    }

    /// Waits until the broker has the subscriptions and retained messages of all members found so far, so that the
    /// clients it serves from then on miss nothing. If there is no member yet, it waits for the first.
    ///
    /// - Parameter gracePeriod: how long to wait for a first member; nil for `timeout`.
    /// - Returns: false after a timeout.
    package func firstSync(within timeout: TimeAmount, orAloneFor gracePeriod: TimeAmount? = nil) async -> Bool {
        // The call fails only if the link loop has shut down.
        let isInSync = try? await self.loop.flatScheduleTask(in: .zero) {
            self.state.value.hub.whenInSync(within: timeout, orAloneFor: gracePeriod)
        }.futureResult.get()
        guard isInSync == true else { return false }
        await self.broker.peerRoutesApplied()
        return true
    }

    /// Makes `firstSync` return at once, because the node is not going to serve clients.
    package func endFirstSync() {
        self.loop.execute {
            self.state.value.failover.finishStartupCheck()
            self.state.value.hub.finishFirstSync(false)
            self.state.value.hub.isStartAbandoned = true
        }
    }

    /// Replaces the credentials for new links. Open links are not affected.
    package func setCredentials(_ credentials: LinkCredentials) {
        self.loop.execute { self.state.value.hub.credentials = credentials }
    }

    // MARK: Membership

    /// The cluster membership has changed. Call it on any thread, in the order of the events.
    package func onMembership(_ event: MembershipEvent) {
        self.loop.execute {
            self.state.value.replication?.noteTags(event)
            self.state.value.onMembership(event)
            self.state.value.replication?.updateMembers()
        }
    }

    /// Counters of the links, by peer.
    package func statistics() async -> [LinkStatistics] {
        // The call fails only if the link loop has shut down, and then there are no links.
        (try? await self.loop.submit { self.state.value.hub.statistics }.get()) ?? []
    }

    /// The state of the links and of this node's table.
    package func status() async -> ClusterStatus {
        let state = self.state
        let status = self.loop.flatSubmit {
            state.value.hub.status().map { status in
                var status = status
                status.outbox = state.value.failover.outbox?.status ?? []
                status.replicas = state.value.replicaStatus
                let received: Int = state.value.migrations?.pagingLog.receivedBytes ?? 0
                status.adoptions = state.value.failover.promotions?.adoptions(receivedBytes: received) ?? []
                return status
            }
        }
        // The call fails only if the link loop has shut down, and then there are no links.
        return (try? await status.get()) ?? ClusterStatus()
    }
}

extension ClusterService.Links {
    fileprivate func onMembership(_ event: MembershipEvent) {
        switch event {
        case .joined(let member), .updated(let member):
            self.onAlive(member)
        case .suspected, .nameConflict:
            // A suspect stays a member until it is declared dead. Its link detects soon enough if it is unresponsive.
            break
        case .failed(let member):
            self.hub.memberFailed(name: member.name, epoch: member.bootEpoch ?? .max)
        case .left(let member):
            self.hub.memberDeparted(name: member.name, epoch: member.bootEpoch ?? .max, hasLeft: true)
        case .replaced(let old, let new):
            self.hub.memberDeparted(name: old.name, epoch: old.bootEpoch ?? .max)
            self.onAlive(new)
        case .renumbered(let epoch):
            self.hub.renumber(epoch: epoch)
            self.failover.broker?.storeAnnouncedEpoch(epoch)
        }
    }

    /// Members without link port or boot epoch, like Serf agents, take no part in the cluster.
    private func onAlive(_ member: Member) {
        guard !member.isLocal, member.isReachable else { return }
        guard let epoch = member.bootEpoch, let port = member.tags[ClusterService.linkTag].flatMap(UInt16.init),
            port > 0,
            let address = try? SocketAddress(ipAddress: member.address, port: Int(port))
        else { return self.hub.memberDeparted(name: member.name, epoch: member.bootEpoch ?? .max) }
        let directory: DataDirectoryID? = member.tags[ClusterService.directoryTag].flatMap(DataDirectoryID.init)
        guard self.failover.members.admit(NodeID(name: member.name, epoch: epoch), directory: directory) else {
            return self.hub.memberDeparted(name: member.name, epoch: epoch)
        }
        if member.tags[ReplicaConfiguration.countTag] != nil { self.failover.broker?.enableReconciliation() }
        self.failover.members.addresses[member.name] = HostPortText.of(member.address, member.port)
        self.hub.memberAlive(name: member.name, epoch: epoch, address: address)
    }
}
