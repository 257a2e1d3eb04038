import Cluster
import DunlinBridge
import DunlinControl
package import Gossip
import LocalBroker
import Logging
package import NIOCore
import Synchronization

/// A node that stops first sends its clients to other nodes.
extension ClusterNode {
    /// How long it may take until other nodes have the sessions of absent clients. Paged transfers extend it.
    private static let sessionsTime = TimeAmount.seconds(15)
    /// How much of that may be spent on adopting the sessions of a node that has just failed.
    private static let failoverTime: TimeAmount = .seconds(8)

    /// How long a stop may take behind its notice, except for the last writes to the disk. Whoever stops a node must not kill it before.
    ///
    /// Moving deep queues takes additional time. If the node is killed meanwhile, they remain in its storage and replica.
    package static func stopTimeMax(drainSeconds: Int) -> TimeAmount {
        let links = LinkConfiguration(name: "", epoch: 0).stopTimeout
        return .seconds(Int64(drainSeconds)) + Self.sessionsTime + links + GossipProfile.leaveTimeMax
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
        // The tag makes the other nodes poll at once, so the bridges must be vacant by then.
        let releaseStart: NIODeadline = .now()
        await self.bridgeService.release()
        let releaseTime: TimeAmount = NIODeadline.now() - releaseStart
        do {
            try await self.addTag(ClusterService.drainingTag, "1")
        } catch {
            self.logger.warning("cannot announce the shutdown; other nodes may still redirect clients here: \(error)")
        }
        self.logger.notice("draining clients to other nodes before stopping\(hint)")
        await self.broker.drainClients(over: .seconds(Int64(self.configuration.drainSeconds)), to: servers)
        guard let cluster else { return }
        let deadline: NIODeadline = .now() + Self.sessionsTime - releaseTime
        await self.bridgeService.awaitSuccessors()
        await cluster.finishFailovers(within: Self.failoverTime)
        // Leave out nodes that have begun to stop meanwhile.
        let others = Set(ClientServers.members(await ring.members()).filter { !$0.isLocal }.map(\.name))
        let remainder: TimeAmount = deadline - NIODeadline.now()
        let timeout: TimeAmount = max(remainder, Self.sessionsTime - Self.failoverTime)
        let (all, left) = await cluster.giveSessionsAway(to: others, within: timeout)
        guard all > 0 || left > 0 else { return }
        // When the whole cluster stops, no node is expected to accept the sessions.
        let remaining: [Member] = ClientServers.members(await ring.members()).filter { !$0.isLocal }
        self.logger.log(
            level: left == 0 || remaining.isEmpty ? .notice : .warning,
            "finished migrating offline sessions to other nodes",
            metadata: ["offered": "\(all)", "left": "\(left)"]
        )
    }

    /// The other nodes' addresses for the clients of each listener, by its name.
    package func servers(_ members: [Member]) -> [String: [String]] {
        let others = ClientServers.members(members).filter { !$0.isLocal }
        return ClientServers.addresses(self.configuration.broker.listeners.map(\.name), of: others)
    }
}
