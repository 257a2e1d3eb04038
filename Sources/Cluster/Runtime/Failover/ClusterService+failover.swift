package import DunlinClusterCore
import LocalBroker
package import NIOCore

/// Starting, stopping and removing nodes while a host is down.
extension ClusterService {
    private static let pollInterval: TimeAmount = .milliseconds(10)

    /// Waits until messages published here reach the sessions of nodes that are absent. Call it before clients are
    /// accepted.
    package func awaitFailoverRoutes(within timeout: TimeAmount) async {
        if !self.replicaTags.isEmpty {
            await self.wait(atMost: timeout) { $0.hub.isStartAbandoned || $0.failover.routesToAllSessions }
        }
        // This node may learn of further promoted replicas while it waits for its peers' stored routes. Wait only for
        // the tables of those new replicas, because the wait above has already covered the known ones.
        let overdue: Set<NodeID> = await self.run { self.state.value.failover.promotedReplicasWithoutTables } ?? []
        await self.wait(atMost: timeout) { links in
            links.failover.outbox?.routeExchange.request(isStarting: true)
            let hasTables: Bool = links.failover.promotedReplicasWithoutTables.isSubset(of: overdue)
            return links.hub.isStartAbandoned || (hasTables && links.failover.outbox?.routeExchange.isWaiting != true)
        }
        await self.run {
            self.state.value.failover.members.onServing()
            self.state.value.failover.outbox?.start()
        }
        await self.broker.peerRoutesApplied()
    }

    /// Adopts the sessions of unreachable nodes whose replicas are here, so that a drain migrates them to other nodes.
    ///
    /// - Parameter timeout: the time limit, which is extended while queues are moving in pages.
    package func finishFailovers(within timeout: TimeAmount) async {
        guard !self.replicaTags.isEmpty else { return }
        let start: NIODeadline = self.loop.now
        await self.run { self.state.value.failover.probePeers() }
        var remaining: TimeAmount? = timeout
        while let time = remaining {
            let deadline: NIODeadline = self.loop.now + time
            await self.wait(atMost: time) { $0.failover.canLeave(probedAt: start) }
            guard self.loop.now >= deadline else { return }
            remaining = await self.transferTimeLeft()
        }
    }

    /// The members that are absent and not forgotten.
    package func absences() async -> [MemberAbsence] {
        await self.run { self.state.value.failover.members.absences } ?? []
    }

    /// The absent members with a data directory, for which this node keeps deletions and ended sessions.
    package func absentDurableMembers() async -> Set<String> {
        await self.run { Set(self.state.value.failover.members.absentDurable.keys) } ?? []
    }

    /// The members that have recently left, been forgotten or been proven dead. Members that may only be partitioned
    /// are not included.
    package func endedMembers() async -> Set<String> {
        let names: Set<String>? = await self.run { () -> Set<String> in
            let hub: LinkHub = self.state.value.hub
            return Set(hub.absentPeers.filter(\.value.state.isDead).keys).union(hub.peers.filter(\.value.isDead).keys)
        }
        return names ?? []
    }

    /// Whether each peer has a data directory, for the peers that have reported it.
    package func peerStorage() async -> [String: Bool] {
        await self.run { self.state.value.hub.peers.compactMapValues(\.hasStorage) } ?? [:]
    }

    /// Calls `body` on the link loop if a peer reports that this node's data directory was replaced or forgotten.
    package func onDataRetired(_ body: @escaping @Sendable () -> Void) {
        self.loop.execute { self.state.value.failover.members.onOwnDataRetired = body }
    }

    /// Treats an unreachable member as permanently dead.
    package func forget(member name: String) async {
        await self.run { self.state.value.failover.forget(name) }
    }

    /// Polls `condition` on the link loop until it holds, the timeout passes or the task is cancelled.
    func wait(atMost timeout: TimeAmount, until condition: @escaping @Sendable (Links) -> Bool) async {
        let deadline: NIODeadline = self.loop.now + timeout
        var delay: TimeAmount = .zero
        while !Task.isCancelled, self.loop.now < deadline,
            await self.run(in: delay, { condition(self.state.value) }) == false
        {
            delay = Self.pollInterval
        }
    }
}
