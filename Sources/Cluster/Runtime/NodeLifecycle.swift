import DunlinClusterCore
package import LocalBroker
package import Logging
package import NIOCore

/// The parts of a node that `NodeLifecycle` does not own: cluster membership, bridges and the user directory.
package protocol NodeLifecycleDelegate: Sendable {
    /// The node has to stop, so it skips the remaining steps of its startup.
    var isEnding: Bool { get }
    /// The node's event loops no longer run, so no step may schedule anything. A simulated task can outlive its
    /// process.
    var isTerminated: Bool { get }

    /// The stored sessions could not be loaded, so the node must stop.
    func didFailToLoadSessions(_ error: any Error)
    /// The other members that accept clients and are not stopping.
    func activePeers() async -> Set<String>
    /// Tells the other members not to send clients or sessions here.
    func announceDrain() async
    /// Stops running this node's bridges, so that other nodes can take them over. It may be called repeatedly.
    func releaseBridges() async
    func awaitBridgeAdoption() async
    func willCloseLinks() async
    func leaveCluster() async
}

/// The order in which a node joins its cluster, drains and stops. Real and simulated nodes both run it.
package struct NodeLifecycle: Sendable {
    /// The outcome of a drain.
    package struct Handover: Sendable {
        package var sessionsLeft: Int
        /// Sessions are left although other nodes could have taken them, and the operator did not interrupt the drain.
        package var hasFailed: Bool

        package init(sessionsLeft: Int, hasFailed: Bool = false) {
            self.sessionsLeft = sessionsLeft
            self.hasFailed = hasFailed
        }
    }

    package static let syncTimeout: TimeAmount = .seconds(2)
    /// How long the migration of offline clients' sessions may continue without progress.
    package static let handoverTimeout: TimeAmount = .seconds(15)
    /// How much of `handoverTimeout` may be spent on adopting the sessions of a node that has just failed.
    static let adoptionTimeout: TimeAmount = .seconds(8)
    /// How long a starting node waits for a failover. It is enough to declare a host dead and promote its replica.
    private static let failoverTimeout: TimeAmount = .seconds(10)

    private let broker: Broker
    private let cluster: ClusterService?
    private let delegate: any NodeLifecycleDelegate
    private let logger: Logger

    /// - Parameter cluster: nil for a node without links.
    package init(broker: Broker, cluster: ClusterService?, delegate: any NodeLifecycleDelegate, logger: Logger) {
        self.broker = broker
        self.cluster = cluster
        self.delegate = delegate
        self.logger = logger
    }

    // MARK: Starting

    /// Waits, for a limited time, until the node has its peers' data, so that its first clients miss nothing.
    /// `ClusterService.endFirstSync` ends the wait.
    ///
    /// - Parameters:
    ///   - loadsSessions: the broker has not loaded its stored sessions, because a peer may have adopted them.
    ///   - gracePeriod: how long to wait for a first peer; nil for `syncTimeout`, and zero if none can know this node.
    /// - Returns: whether the node is in sync with its peers.
    package func join(loadsSessions: Bool, gracePeriod: TimeAmount?) async -> Bool {
        guard let cluster = self.cluster, !self.delegate.isTerminated else { return false }
        if loadsSessions { await self.loadSessions(cluster, gracePeriod: gracePeriod) }
        guard !self.delegate.isTerminated else { return false }
        guard gracePeriod != .zero else {
            await cluster.awaitFailoverRoutes(within: .zero)
            return false
        }
        // A peer that has not appeared by now is not awaited a second time.
        let isInSync: Bool = await cluster.firstSync(
            within: Self.syncTimeout,
            orAloneFor: loadsSessions ? .zero : gracePeriod
        )
        if !self.delegate.isEnding { await cluster.promoteStoredReplicas(within: Self.syncTimeout) }
        if !self.delegate.isEnding { await cluster.awaitFailoverRoutes(within: Self.failoverTimeout) }
        return isInSync
    }

    private func loadSessions(_ cluster: ClusterService, gracePeriod: TimeAmount?) async {
        let promoted: LinkHello.FailoverRecord? = await cluster.checkForFailover(
            within: Self.syncTimeout,
            orAloneFor: gracePeriod
        )
        guard !self.delegate.isEnding else { return }
        do {
            let count: Int = try await self.broker.loadSessions(
                taken: promoted?.batch,
                mayBeStale: promoted?.mayBeStale == true
            )
            if count > 0 {
                self.logger.notice(
                    "another node has taken over sessions stored here; discarding the local copies",
                    metadata: ["sessions": "\(count)"]
                )
            }
        } catch {
            self.delegate.didFailToLoadSessions(error)
        }
        cluster.beginLinks()
    }

    // MARK: Stopping

    /// Returns when no client is left and other nodes have the sessions. If cancelled, it disconnects all remaining
    /// clients and waits for nothing.
    ///
    /// - Parameter servers: the addresses to which clients are redirected, by listener.
    package func drain(over duration: TimeAmount, to servers: [String: [String]]) async -> Handover {
        let loop: any EventLoop = self.broker.linkLoop
        // Release the bridges first, because the announcement makes the other nodes look for vacant bridges at once.
        let releaseStart: NIODeadline = loop.now
        await self.delegate.releaseBridges()
        let releaseTime: TimeAmount = loop.now - releaseStart
        await self.delegate.announceDrain()
        await self.broker.drainClients(over: duration, to: servers)
        guard let cluster = self.cluster, !self.delegate.isTerminated else {
            return Handover(sessionsLeft: self.broker.sessionCount)
        }
        let deadline: NIODeadline = loop.now + Self.handoverTimeout - releaseTime
        await self.delegate.awaitBridgeAdoption()
        await cluster.finishFailovers(within: Self.adoptionTimeout)
        guard !self.delegate.isTerminated else { return Handover(sessionsLeft: self.broker.sessionCount) }
        let peers = await cluster.destinations(among: self.delegate.activePeers())
        let timeout: TimeAmount = max(deadline - loop.now, Self.handoverTimeout - Self.adoptionTimeout)
        let (offered, left): (Int, Int) = await cluster.handOffSessions(to: peers, within: timeout)
        guard offered > 0 || left > 0, !self.delegate.isTerminated else { return Handover(sessionsLeft: left) }
        // When the whole cluster stops, no node is expected to accept the sessions.
        let isLast: Bool = await self.delegate.activePeers().isDisjoint(with: peers)
        self.logger.log(
            level: left == 0 || isLast ? .notice : .warning,
            "finished migrating offline sessions to other nodes",
            metadata: ["offered": "\(offered)", "left": "\(left)"]
        )
        return Handover(sessionsLeft: left, hasFailed: left > 0 && !isLast && !Task.isCancelled)
    }

    /// Releases the bridges and closes all client connections. It may be called repeatedly.
    package func closeClients() async {
        await self.delegate.releaseBridges()
        await self.broker.closeClients()
    }

    /// Closes the clients first, so that their wills still reach the peers, and then the links.
    package func stop() async {
        if !self.delegate.isTerminated { await self.closeClients() }
        guard !self.delegate.isTerminated else { return }
        await self.delegate.willCloseLinks()
        await self.cluster?.stop()
        guard !self.delegate.isTerminated else { return }
        await self.delegate.leaveCluster()
        await self.broker.stop()
    }
}
