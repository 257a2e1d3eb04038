import DunlinBridge
import DunlinBridgeCore
import LocalBroker
import Support

/// What the bridges' settings mean for the node and its broker.
extension ClusterNodeConfiguration {
    private static let bridgeQueueBytesInMemory: Int = 64 << 20

    /// Validates `bridges`.
    func bridgePlans() throws(ClusterNodeError) -> [BridgePlan] {
        do throws(BridgeConfigurationError) {
            try BridgeConfiguration.validate(self.bridges)
            var plans: [BridgePlan] = []
            for bridge in self.bridges { plans.append(try BridgePlan(bridge)) }
            return plans
        } catch {
            throw ClusterNodeError(.invalidConfiguration, error.description)
        }
    }

    /// Reads the certificates and password files of the bridges that this node may run. Other nodes need not have them.
    func checkBridgeFiles(node: String) throws(ClusterNodeError) {
        do throws(BridgeConfigurationError) {
            for bridge in self.bridges where bridge.mayRun(on: node) {
                try BridgeRunner.checkFiles(bridge)
            }
        } catch {
            throw ClusterNodeError(.cannotSecure, error.description)
        }
    }

    /// The policies of all bridges, because a node may store the session of a bridge that it never runs.
    var bridgePolicies: [String: BridgeSessionPolicy] {
        let defaultBytes: Int? = self.dataPath == nil ? Self.bridgeQueueBytesInMemory : nil
        var policies: [String: BridgeSessionPolicy] = [:]
        for bridge in self.bridges {
            policies[bridge.name] = BridgeSessionPolicy(
                queueBytes: bridge.queueBytes ?? defaultBytes,
                dropsOldest: bridge.queueFull == .dropOldest,
                maximumAgeSeconds: bridge.queueAge?.settingSeconds,
                upgradesQoS: bridge.upgradesQoS
            )
            // `bridgePlans` reports invalid settings.
            policies[bridge.name]?.isTwoWay = (try? BridgePlan(bridge))?.rules.mayEcho == true
            let rules: [BridgeRule] = bridge.outgoing + bridge.both
            guard rules.contains(where: { !$0.except.isEmpty }) else { continue }
            policies[bridge.name]?.rules = rules.map {
                BridgeSessionPolicy.Rule(filter: $0.topics, exceptions: $0.except, qos: $0.qos)
            }
        }
        return policies
    }
}
