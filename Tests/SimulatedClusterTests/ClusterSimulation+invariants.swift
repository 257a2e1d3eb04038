import NIOCore

@testable import Cluster
@testable import DunlinClusterCore

extension ClusterSimulation {
    /// Checks the cores of a node or promoted replica after every event on its link loop, which owns them.
    func checkInvariants(of links: ClusterService.Links, on loop: VirtualLoop) {
        loop.afterEvent = { [unowned self, weak links] in
            guard let links, let violation = links.violatedInvariant else { return }
            self.breaks("\(links.hub.configuration.name) violates an invariant: \(violation)")
        }
    }
}

extension ClusterService.Links {
    fileprivate var violatedInvariant: String? {
        for peer in self.hub.peers.values {
            if let violation = peer.outgoing.sender.violatedInvariant { return violation }
        }
        for peer in self.hub.gone.values {
            if let violation = peer.sender?.violatedInvariant { return violation }
        }
        if let violation = self.takeover?.core.violatedInvariant(now: self.hub.loop.now) { return violation }
        if let violation = self.takeover?.batcher.violatedInvariant { return violation }
        if let violation = self.backups?.violatedInvariant { return violation }
        // A stopping node no longer calls `decide`.
        if let succession = self.failover.succession, !succession.isStopping {
            if let violation = succession.core.violatedInvariant { return violation }
        }
        return self.failover.core.violatedInvariant ?? self.hub.subscriptionBarrier.violatedInvariant
    }
}
