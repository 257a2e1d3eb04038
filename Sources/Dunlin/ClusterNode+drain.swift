import Cluster
import DunlinControl
package import Gossip
import LocalBroker
import Logging
package import NIOCore
import Synchronization

/// A node that stops first sends its clients to other nodes.
extension ClusterNode {
    /// How long a stop may take behind its notice, except for the last writes to the disk. Whoever stops a node must not kill it before.
    ///
    /// Moving deep queues takes additional time. If the node is killed meanwhile, they remain in its storage and replica.
    package static func stopTimeMax(drainSeconds: Int) -> TimeAmount {
        let links = LinkConfiguration(name: "", epoch: 0).stopTimeout
        return .seconds(Int64(drainSeconds)) + NodeLifecycle.handoverTimeout + links + GossipProfile.leaveTimeMax
    }

    /// Whether the node still takes clients, and will not for long.
    package var isLeaving: Bool { self.state.withLock(\.isLeaving) }

    /// Gives load balancers time to see that the node goes, before it sends clients away. Ends at once if cancelled.
    func announceEnd(hint: String) async {
        self.state.withLock { $0.isLeaving = true }
        let seconds = self.configuration.drainNoticeSeconds
        guard seconds > 0 else { return }
        self.logger.notice(
            "shutdown announced; /readyz returns 503, but clients are accepted for another \(seconds) s\(hint)"
        )
        // Not for a condition: balancers must have the time to ask. It throws if nobody waits any longer.
        try? await Task.sleep(for: .seconds(seconds))
    }

    /// Returns when no client is left and other nodes have the sessions; at once if there is no other node. If
    /// cancelled, sends away all remaining clients and waits for nothing.
    ///
    /// - Parameter hint: for the log, how to end the wait.
    func drain(hint: String) async {
        guard let ring else { return }
        let members = await ring.members()
        let servers = self.servers(members)
        guard !servers.isEmpty else { return }
        let duration: TimeAmount = .seconds(Int64(self.configuration.drainSeconds))
        await self.lifecycle(drainHint: hint).drain(over: duration, to: servers)
    }

    /// The other nodes' addresses for the clients of each listener, by its name.
    package func servers(_ members: [Member]) -> [String: [String]] {
        let others = ClientServers.members(members).filter { !$0.isLocal }
        return ClientServers.addresses(self.configuration.broker.listeners.map(\.name), of: others)
    }
}
