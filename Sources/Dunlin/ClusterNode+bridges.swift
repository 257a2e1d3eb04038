import DunlinBridge
public import DunlinBridgeCore
package import DunlinControl
import LocalBroker
import Logging
import Support

/// Bridges to other brokers.
extension ClusterNode {
    /// Replaces this node's bridges. In a cluster, call it on every node.
    ///
    /// Only bridges whose settings have changed reconnect, and they keep their queues. A bridge whose login was refused
    /// tries again at once.
    ///
    /// The queue of a removed bridge is kept too, until the session `$bridge/NAME` is ended. The call waits for up to
    /// 15 seconds until new bridges have subscribed, but not for their remote brokers. It has no effect once the node is
    /// stopping.
    ///
    /// - Throws: `ClusterNodeError` if a setting is invalid or a file cannot be used. Nothing changes in that case.
    public func updateBridges(_ bridges: [BridgeConfiguration]) async throws {
        var configuration: ClusterNodeConfiguration = self.configuration
        configuration.bridges = bridges
        let plans: [BridgePlan] = try configuration.bridgePlans()
        try configuration.checkBridgeFiles(node: self.name)
        self.monitorCertificates(of: bridges)
        await self.bridgeService.update(plans: plans, policies: configuration.bridgePolicies)
    }

    /// The bridges of all reachable nodes, one entry for each, in the order of their names.
    public func bridges() async -> [BridgeStatus] {
        await BridgeSurvey.take(from: self.statusCollector).list.items.map(BridgeStatus.init(_:))
    }

    /// This node's bridges, including standbys and orphaned sessions.
    package func bridgeItems() async -> [BridgesRequest.Item] {
        await self.bridgeService.snapshots().map { BridgesRequest.Item($0, node: self.name) }
    }

    var importableBridges: @Sendable () async -> [SessionsRequest.Bridge] {
        { [service = self.bridgeService] in
            await service.snapshots().compactMap(\.plan?.configuration).map {
                SessionsRequest.Bridge(
                    name: $0.name,
                    clientID: $0.clientID,
                    filters: ($0.outgoing + $0.both).map(\.topics)
                )
            }
        }
    }

    /// Handles a request for the dead letters that this node stores.
    var deadLetterHandler: @Sendable (LocalDeadLettersRequest) async -> LocalDeadLettersRequest.Response {
        { [broker = self.broker, service = self.bridgeService, logger = self.logger] request in
            let name: String = request.request.bridge
            switch request.request.action {
            case .list:
                let limit: Int = min(request.request.limit, DeadLettersRequest.limits.upperBound)
                return LocalDeadLettersRequest.Response(await broker.deadLetters(ofBridge: name, limit: limit))
            case .retry:
                logger.notice("retrying the bridge's dead letters on request", metadata: ["bridge": "\(name.logged)"])
                await service.retryDeadLetters(of: name)
            case .purge:
                logger.notice("deleting the bridge's dead letters on request", metadata: ["bridge": "\(name.logged)"])
                await broker.purgeDeadLetters(ofBridge: name)
            }
            return LocalDeadLettersRequest.Response([])
        }
    }

    func addBridgePlacement(to router: inout ControlRouter) {
        router.add(BridgePeers.Request.self) { [service = self.bridgeService] _ in
            BridgePeers.Request.Response(bridges: await service.reports())
        }
    }
}

extension BridgesRequest.Item {
    fileprivate init(_ bridge: BridgeSnapshot, node: String) {
        let state: BridgesRequest.State =
            if let runner = bridge.runner {
                runner.isConnected ? .connected : .connecting
            } else {
                bridge.plan == nil ? .orphaned : .standby
            }
        let isExcluded: Bool = bridge.plan?.configuration.mayRun(on: node) == false
        self.init(
            name: bridge.name,
            node: node,
            state: state,
            address: bridge.runner?.address,
            error: isExcluded ? "the bridge's 'nodes' setting does not include \(node)" : bridge.runner?.error,
            queuedMessages: bridge.session?.queuedMessages ?? 0,
            queuedBytes: bridge.session?.queuedBytes ?? 0,
            sent: UInt64(clamping: bridge.counters?.sent ?? 0),
            received: UInt64(clamping: bridge.counters?.received ?? 0),
            rejected: UInt64(clamping: bridge.counters?.rejected ?? 0),
            dropped: UInt64(clamping: bridge.session?.dropped ?? 0),
            deadLetters: bridge.deadLetters,
            fingerprint: bridge.plan?.fingerprint,
            holdsSession: bridge.session != nil
        )
        self.isCompressed = state == .connected ? bridge.runner?.isCompressed : nil
        self.wireBytes = bridge.counters?.wireBytes ?? 0
        self.bytesPerMonth = bridge.runner == nil ? nil : bridge.counters?.bytesPerMonth
        self.healthTopic = bridge.plan?.configuration.healthTopic
    }
}
