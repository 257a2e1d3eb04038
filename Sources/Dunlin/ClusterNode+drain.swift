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
    /// Moving many sessions takes additional time. If the node is killed meanwhile, they remain in its storage and replica.
    package static func stopTimeMax(drainSeconds: Int) -> TimeAmount {
        let links = LinkConfiguration(name: "", epoch: 0).stopTimeout
        let clients = .seconds(Int64(drainSeconds)) + Broker.finishingTimeMax
        return clients + NodeLifecycle.handoverTimeout + links + GossipProfile.leaveTimeMax
    }

    /// Whether the node still takes clients, and will not for long.
    package var isLeaving: Bool { self.state.withLock(\.isLeaving) || self.virtualAddress?.isReleasing == true }

    /// Lets keepalived or a load balancer direct new clients elsewhere, before the node refuses them. Ends at once if
    /// cancelled.
    func announceEnd(hint: String) async {
        self.state.withLock { $0.isLeaving = true }
        await self.virtualAddress?.releaseBeforeStop(self.statusCollector)
        let seconds = self.configuration.drainNoticeSeconds
        guard seconds > 0 else { return }
        self.logger.notice(
            "shutdown announced; /readyz returns 503, but clients are accepted for another \(seconds) s\(hint)"
        )
        // Load balancers need this fixed time to poll readiness. Cancellation, the only error, skips the rest of it.
        try? await Task.sleep(for: .seconds(seconds))
    }

    /// Returns when no client is left and other nodes have the sessions. Without another node, it only completes the
    /// clients' exchanges. If cancelled, sends away all remaining clients and waits for nothing.
    ///
    /// - Parameter hint: for the log, how to end the wait.
    func drain(hint: String) async {
        let servers = self.servers(await self.ring?.members() ?? [])
        guard !servers.isEmpty else {
            await self.broker.finishExchanges(onlyAtVirtualAddress: false)
            return self.handover.finish(
                NodeLifecycle.Handover(sessionsLeft: await self.broker.persistentSessionCount())
            )
        }
        let duration: TimeAmount = .seconds(Int64(self.configuration.drainSeconds))
        self.handover.finish(await self.lifecycle(drainHint: hint).drain(over: duration, to: servers))
    }

    /// How many sessions a drain has failed to migrate, although other nodes could have taken them.
    package var strandedSessions: Int { self.handover.handover.map { $0.hasFailed ? $0.sessionsLeft : 0 } ?? 0 }

    /// Whether a session, or a page of a queue, has moved recently.
    package func isTransferringSessions() async -> Bool { await self.cluster?.transferTimeLeft() != nil }

    /// The other nodes' addresses for the clients of each listener, by its name.
    package func servers(_ members: [Member]) -> [String: [String]] {
        var others = ClientServers.members(members).filter { !$0.isLocal }
        // A client takes its session along.
        let durable = others.filter { $0.tags[ClusterService.directoryTag] != nil }
        if self.configuration.dataPath != nil, !durable.isEmpty { others = durable }
        return ClientServers.addresses(self.configuration.broker.listeners.map(\.name), of: others)
    }
}
