import Cluster
import DunlinBridge
import DunlinControl
import Gossip
import LocalBroker
import Logging
package import NIOCore
import Support

extension ClusterNode {
    /// The event loops of the broker and of gossip, which the node needs to serve its clients and its cluster.
    package var eventLoops: [any EventLoop] { self.broker.eventLoops + (self.gossip.map { [$0.loop] } ?? []) }

    /// - Parameter drainHint: text for the log that explains how to end the wait for a drain.
    func lifecycle(drainHint: String = "") -> NodeLifecycle {
        let delegate = LifecycleDelegate(node: self, drainHint: drainHint)
        return NodeLifecycle(broker: self.broker, cluster: self.cluster, delegate: delegate, logger: self.logger)
    }
}

private struct LifecycleDelegate: NodeLifecycleDelegate {
    let node: ClusterNode
    let drainHint: String

    var isEnding: Bool { self.node.isEnding }
    var isTerminated: Bool { false }

    func didFailToLoadSessions(_ error: any Error) {
        if case .corrupt(let reason)? = self.node.broker.storageStatus?.health {
            self.node.fatalErrorLatch.fail(.storageCorrupt(reason))
        }
        self.node.fatalErrorLatch.fail(ClusterNodeError(.cannotLoadSessions, plainDescription(of: error)))
    }

    func activePeers() async -> Set<String> {
        Set(ClientServers.members(await self.node.gossip?.members() ?? []).filter { !$0.isLocal }.map(\.name))
    }

    func announceDrain() async {
        do {
            try await self.node.addTag(ClusterService.drainingTag, "1")
        } catch {
            self.node.logger.warning(
                "cannot announce the shutdown; other nodes may still redirect clients here: \(error)"
            )
        }
        self.node.logger.notice("draining clients to other nodes before stopping\(self.drainHint)")
    }

    func releaseBridges() async { await self.node.bridgeService.release() }

    func awaitBridgeAdoption() async { await self.node.bridgeService.awaitHandoff() }

    func willCloseLinks() async {
        await self.node.replayService?.stop()
        await self.node.virtualAddress?.stop()
        await self.node.healthService.stop()
        await self.node.directoryService.stop()
    }

    func leaveCluster() async {
        await self.node.gossip?.leave()
        await self.node.healthService.waitUntilStopped()
        await self.node.gossip?.shutdown()
    }
}
