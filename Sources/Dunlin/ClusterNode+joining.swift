import Cluster
import DunlinControl
import Gossip
import LocalBroker
import Logging
import NIOCore
import ServiceLifecycle
import Support
import Synchronization

/// A node joins the cluster before it serves clients.
extension ClusterNode {
    private static let namesOfLineMax = 8

    /// Waits until this node is in sync with its peers, so that its first clients miss nothing. The wait is bounded,
    /// since the peers may be down.
    func waitForOthers(_ cluster: ClusterService, _ gossip: GossipNode) async {
        let known = self.broker.storedMembers
        let knowsOthers = !self.configuration.join.isEmpty || !known.isEmpty
        // No peer can know this node's address yet if the system has just chosen its gossip port.
        let isUnknown: Bool = !knowsOthers && self.configuration.gossipPort == 0
        let isFirstNode = knowsOthers && known.isEmpty ? await self.staysAloneAsSeed(gossip) : false
        let timeout: TimeAmount? =
            isFirstNode
            ? .milliseconds(1)
            : knowsOthers ? nil : isUnknown ? .zero : self.configuration.gossipTiming.rejoinProbeWait
        let loadsSessions: Bool = self.configuration.checksFailoverAtStartup(of: self.broker)
        let isInSync: Bool = await self.untilEnd(cluster) {
            await self.lifecycle().join(loadsSessions: loadsSessions, gracePeriod: timeout)
        }
        guard !isUnknown, !self.isEnding else { return }
        await cancelWhenGracefulShutdown { await self.directoryService.awaitFirstExchange() }
        guard !isInSync, !self.isEnding else { return }
        let isAlone = await !gossip.members().contains { !$0.isLocal && $0.isReachable }
        guard knowsOthers || !isAlone else { return }
        let seconds = NodeLifecycle.syncTimeout.nanoseconds / 1_000_000_000
        self.logger.notice("not in sync with the cluster after \(seconds) s; accepting clients anyway")
        guard isAlone, !known.isEmpty else { return }
        var names = known.prefix(Self.namesOfLineMax).map { "\($0.name) at \(HostPortText.of($0.host, $0.port))" }
        if known.count > names.count { names.append("\(known.count - names.count) more") }
        self.logger.notice(
            "no previously known member responds; retrying for one hour",
            metadata: ["members": "\(names.joined(separator: ", "))"]
        )
    }

    /// Whether the node is still starting, or is alone although it has a seed other than itself.
    func isJoining() async -> Bool {
        guard self.state.withLock(\.isServing) else { return true }
        guard let gossip = self.gossip, !self.configuration.join.isEmpty else { return false }
        if await gossip.members().contains(where: { !$0.isLocal && $0.isReachable }) { return false }
        return await gossip.isLoneSeed() != true
    }

    /// Waits to be contacted if this node's only seed is itself. The node may be replacing the seed of a running
    /// cluster, whose members need time to find it.
    ///
    /// - Returns: whether the node is still alone after the wait.
    private func staysAloneAsSeed(_ gossip: GossipNode) async -> Bool {
        let start = NIODeadline.now()
        while !self.isEnding {
            let isLoneSeed = await gossip.isLoneSeed()
            guard isLoneSeed != false else { return false }
            let limit =
                isLoneSeed == nil ? NodeLifecycle.syncTimeout : self.configuration.gossipTiming.seedDiscoveryTime
            guard .now() - start < limit else { return true }
            // Gossip has no event for a seed that turns out to be this node, so it is polled. Cancellation ends the loop.
            try? await Task.sleep(for: .milliseconds(10))
        }
        return false
    }

    /// Runs `body`, which waits for other nodes. The wait ends early if this node is stopped or fails.
    private func untilEnd<Result: Sendable>(
        _ cluster: ClusterService,
        _ body: @Sendable () async -> Result
    ) async -> Result {
        self.fatalErrorLatch.onError { cluster.endFirstSync() }
        return await withTaskCancellationHandler {
            await withGracefulShutdownHandler(operation: body) { cluster.endFirstSync() }
        } onCancel: {
            cluster.endFirstSync()
        }
    }
}
