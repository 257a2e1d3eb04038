import Cluster
import DunlinControl
package import Gossip
import LocalBroker
import Logging
import NIOCore
import Support
import Synchronization

/// Draining: a stopping node first redirects its clients to other nodes.
extension ClusterNode {
    /// Whether the node still accepts clients, but is about to stop or to release the virtual address.
    package var isLeaving: Bool { self.state.withLock(\.isLeaving) || self.virtualAddress?.isReleasing == true }

    /// Lets keepalived or a load balancer direct new clients elsewhere, before the node refuses them. Ends at once if
    /// cancelled.
    func announceEnd(hint: String) async {
        self.state.withLock { $0.isLeaving = true }
        await self.virtualAddress?.releaseBeforeStop(self.statusCollector)
        let seconds = self.configuration.drainNotice.settingSeconds
        guard seconds > 0 else { return }
        self.logger.notice(
            "shutdown announced; /readyz returns 503, but clients are accepted for another \(seconds) s\(hint)"
        )
        // Load balancers need this fixed time to poll readiness. Cancellation, the only error, skips the rest of it.
        try? await Task.sleep(for: .seconds(seconds))
    }

    /// Returns when all clients have left and the sessions have migrated. Without another node, it only waits for the
    /// QoS 1 and 2 messages in flight. If cancelled, it disconnects all remaining clients without waiting.
    ///
    /// - Parameter hint: text for the log that explains how to end the wait.
    func drain(hint: String) async {
        let servers = self.servers(await self.gossip?.members() ?? [])
        guard !servers.isEmpty else {
            await self.broker.finishExchanges(onlyAtVirtualAddress: false)
            return self.handover.finish(
                NodeLifecycle.Handover(sessionsLeft: await self.broker.persistentSessionCount())
            )
        }
        let duration: TimeAmount = self.configuration.drain.settingTime
        self.handover.finish(await self.lifecycle(drainHint: hint).drain(over: duration, to: servers))
    }

    /// How many sessions a drain has failed to migrate, although other nodes could have taken them.
    package var strandedSessions: Int { self.handover.handover.map { $0.hasFailed ? $0.sessionsLeft : 0 } ?? 0 }

    /// Whether a session, or a page of a queue, has been transferred recently.
    package func isTransferringSessions() async -> Bool { await self.cluster?.transferTimeLeft() != nil }

    /// The addresses to which clients can be redirected on other nodes, by listener name.
    package func servers(_ members: [Member]) -> [String: [String]] {
        var others = ClientServers.members(members).filter { !$0.isLocal }
        // A client's session migrates with it, so nodes with a data directory are preferred.
        let durable = others.filter { $0.tags[ClusterService.directoryTag] != nil }
        if self.configuration.dataPath != nil, !durable.isEmpty { others = durable }
        return ClientServers.addresses(self.configuration.broker.listeners.map(\.name), of: others)
    }
}
