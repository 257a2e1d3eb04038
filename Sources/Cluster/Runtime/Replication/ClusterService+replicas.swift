import LocalBroker
package import NIOCore

/// Starts and stops replication, both of this node's storage and of the replicas that it holds for others.
extension ClusterService {
    /// How long a stopping node waits for its replicas. It exceeds the time after which a primary stops waiting for an
    /// unresponsive replica node.
    static let replicationTimeMax = TimeAmount.seconds(3)

    /// Sets up replication of the broker's storage, and opens the replicas that an earlier process has stored.
    static func beginReplication(
        of broker: Broker,
        _ links: NIOLoopBound<Links>,
        _ configuration: ClusterConfiguration
    ) async throws {
        let replicas = configuration.replicas
        var found: [ReplicaGenerations] = []
        if let directory = replicas.directory {
            found = await ReplicaGenerations.find(
                in: directory,
                configuration.logger,
                onCorruption: broker.onCorruptReplica
            )
        }
        let spaceMonitor = ReplicaSpaceMonitor(in: replicas.directory, of: broker)
        let factory = LocalPromotedReplicaFactory(host: broker, configuration: configuration)
        try await broker.linkLoop.submit { [found] in
            links.value.beginReplication(
                of: broker,
                configuration,
                found: found,
                spaceMonitor: spaceMonitor,
                factory: factory
            )
        }.get()
    }

    /// Promotes the stored replicas of absent members, and returns when that is done or at the timeout. Call it after
    /// discovering the other members, and before serving clients.
    package func promoteStoredReplicas(within timeout: TimeAmount) async {
        // The call fails only if the link loop has shut down.
        try? await self.loop.flatSubmit {
            self.state.value.failover.promotions?.promoteStored(within: timeout)
                ?? self.loop.makeSucceededVoidFuture()
        }.get()
    }

    /// Whether another node could take over this one's sessions without loss.
    package func hasInSyncReplica() async -> Bool {
        await self.run { self.state.value.replication?.inSync.isEmpty == false } ?? false
    }

    /// Stops or resumes storing replicas for other nodes. Existing replicas stay on the disk.
    package func setRefusesReplicas(_ refuses: Bool) async {
        await self.run { self.state.value.failover.hostedReplicas?.isRefusing = refuses }
    }

    /// Stops the promoted replicas. Their data stays on disk for the next start.
    func endPromotedReplicas() async {
        // The call fails only if the link loop has shut down, and then there are no links.
        let active = try? await self.loop.submit { self.state.value.failover.promotions?.stop() }.get()
        for promotedReplica in active?.promotedReplicas ?? [] { await promotedReplica.stop() }
        for ending in active?.endings ?? [] { await ending.value }
    }

    /// Waits until this node's replicas have everything that is stored, closes the connections to them, and then closes
    /// the replicas of other nodes. Call it when the links are closed.
    func endReplication() async {
        // These calls fail only if the link loop has shut down, and then there are no links.
        try? await self.broker.whenStored(within: Self.replicationTimeMax).get()
        let stores = try? await self.loop.submit {
            self.state.value.replication?.stop()
            return self.state.value.failover.hostedReplicas?.stores ?? []
        }.get()
        for store in stores ?? [] { await store.stop() }
    }
}

extension ClusterService.Links {
    /// - Parameter found: the replicas that an earlier process has stored.
    func beginReplication(
        of broker: Broker,
        _ configuration: ClusterConfiguration,
        found: [ReplicaGenerations],
        spaceMonitor: ReplicaSpaceMonitor,
        factory: any PromotedReplicaFactory
    ) {
        let hub = self.hub
        let replicas = configuration.replicas
        let hostedReplicas = HostedReplicas(
            loop: hub.loop,
            directory: replicas.directory,
            found: found,
            spaceMonitor: spaceMonitor,
            executor: factory.executor,
            factory: factory.replicaStorage,
            logger: configuration.logger,
            onCorruption: { [weak broker] in broker?.onCorruptReplica($0) }
        )
        self.failover.hostedReplicas = hostedReplicas
        hub.replicationReceiver = hostedReplicas
        let gate = ReplicationGate()
        let shell = ReplicationShell(
            hub: hub,
            failover: self.failover,
            configuration: replicas,
            gate: gate,
            wakeStorage: { [weak broker] in broker?.wakeStorage() },
            beginReplication: { [unowned self, unowned broker] shell in
                // Clients may have sessions in a replica, so they need claims even without peers.
                self.host.onFirstPeer.take()?()
                broker.claimWithoutPeers()
                let bound = NIOLoopBound(shell, eventLoop: hub.loop)
                let writer = ReplicationEncoder(loop: hub.loop, shell: bound, gate: gate)
                return broker.setStorageReplication(writer, epoch: configuration.bootEpoch)
            }
        )
        self.replication = shell
        self.failover.replication = shell
        self.failover.wantsSeveralReplicas = replicas.count > 1
        self.failover.promotions = PromotionShell(self.failover, hostedReplicas: hostedReplicas, factory: factory)
        hub.reportsHeld = replicas.publisherCopySuffices
        if !replicas.isAutomatic || broker.hadReplicas || !found.isEmpty { shell.begin() }
        self.failover.checkReplication(now: hub.loop.now)
        self.failover.updateCondition()
    }

    /// Tells other primaries to stop waiting for this node. This node keeps its own replica nodes until it has stopped.
    func beginEndingReplication() {
        // Sessions store their ledgers when the replicas are lost. Make them do so now, so that the last batch includes
        // the ledgers.
        if self.replication != nil { self.failover.onDisturbance() }
        self.failover.hostedReplicas?.dismissPrimaries()
        self.replication?.keepMembers()
    }

    /// Nil without replicas.
    var replicaStatus: ReplicaStatus? {
        guard var status = self.replication?.status else { return nil }
        status.replicas =
            (self.failover.hostedReplicas?.status ?? []) + (self.failover.promotions?.loadingReplicas ?? [])
        status.promotedReplicas = self.failover.promotions?.status ?? []
        status.failovers = self.failover.promotions?.completedFailovers ?? []
        status.unsafeBacklog = self.failover.backlogs.unsafeMessages
        status.ledgerOverflows = self.failover.broker?.ledgerOverflowCount ?? 0
        status.unsafeAcknowledgements +=
            self.failover.backlogs.unsafeTotal + (self.failover.promotions?.unsafeMessages ?? 0)
        return status
    }
}
