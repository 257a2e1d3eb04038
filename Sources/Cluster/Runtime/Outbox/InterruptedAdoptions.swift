import DunlinClusterCore
import NIOCore

/// Keeps collecting messages for a promoted replica if its primary has restarted and its host was then lost while
/// adopting the sessions. The primary has discarded those sessions and the host's own replica lacks them, so no other
/// `OutboxLane` has their filters.
///
/// Owned by the link loop.
struct InterruptedAdoptions {
    /// The hosts whose replicas may lack sessions. An entry ends when the host returns or is released.
    private(set) var hosts: Set<String> = []
    /// The promoted replicas whose backlogs do not expire, and their hosts.
    private var retained: [String: String] = [:]

    /// Retains the backlogs of a lost host's promoted replicas. Call it after the host's links have ended, and before
    /// the links of its promoted replicas end.
    ///
    /// - Parameter routes: the stored filters, which replace a subscription table that has not arrived.
    mutating func onLost(_ host: String, failover: FailoverCoordinator, routes: StoredRoutes) {
        let hub: LinkHub = failover.hub
        for (primary, known) in failover.promotedReplicas where known.host == host && !known.isOver {
            let epoch: UInt64? = hub.peers[primary.name]?.epoch ?? hub.absentPeers[primary.name]?.epoch
            let hasRestarted: Bool = primary.name == hub.configuration.name || epoch ?? primary.epoch != primary.epoch
            guard hasRestarted, let peer: LinkPeer = hub.peers[known.notice.node.name] else { continue }
            if !peer.table.isComplete { peer.oldRoutes = routes.all }
            guard !peer.persistentRoutes.isEmpty else { continue }
            self.hosts.insert(host)
            self.retained[peer.name] = host
        }
    }

    /// Lets a backlog expire once its host has returned or is released. It may also expire once the host's `OutboxLane`
    /// is parked, because that lane then collects the messages for all stored filters.
    mutating func review(_ hub: LinkHub, missing: [NodeID], isParked: (String) -> Bool) {
        self.hosts.formIntersection(missing.lazy.map(\.name))
        for (name, host) in self.retained {
            let isNeeded: Bool = self.hosts.contains(host) && !isParked(host)
            hub.absentPeers[name]?.until = isNeeded ? .distantFuture : hub.loop.now + hub.configuration.absenceGrace
            if !isNeeded { self.retained[name] = nil }
        }
    }
}
