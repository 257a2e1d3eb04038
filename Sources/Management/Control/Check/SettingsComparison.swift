package import Cluster

/// Finds the settings that should be equal on all nodes and are not, for `node check`.
package enum SettingsComparison {
    /// The order of settings in the report, as in earlier releases. This list does not decide what is compared, and
    /// needs no additions, because other settings are reported after these.
    package static let reportOrder: [String] = [
        "anonymous", "mqtt-anonymous", "mqtts-anonymous", "ws-anonymous", "wss-anonymous", "allow-public", "scram",
        "check-retain-source", "tls-client-certificates", "tls-user-name", "tls-whole-subject", "tls-min-version",
        "jwt-user-claim", "jwt-audience", "jwt-issuer", "max-session-expiry", "max-keep-alive", "max-qos", "retain",
        "protocol-version", "empty-client-id", "user-name-as-client-id", "share-strategy", "replicas",
        "without-replica",
        "failover-will-delay", "sync", "write-delay", "queue-full", "max-packet-size", "max-queued-messages",
        "max-queued-bytes", "max-sessions", "max-subscriptions", "max-topic-levels", "max-topic-length",
        "max-retained-messages", "max-retained-bytes", "gossip-profile", "tls-record-size", "topic-alias-maximum",
        "virtual-address", "failover-replay", "failover-replay-time", "sparkplug-aware", "strict-topics",
    ]
    /// The settings that are compared only for being on or off, because nodes on one host need different ports.
    private static let ports: [String] = ["mqtt-port", "mqtts-port", "ws-port", "wss-port"]

    /// - Parameter keys: the settings to compare, besides the ports.
    package static func differences(
        from own: SettingsRequest.Response,
        keys: [String],
        in cluster: ClusterService
    ) async -> [String] {
        await cluster.send(SettingsRequest()).compactMap(\.body).flatMap { Self.compare(own, $0, keys: keys) }
    }

    package static func compare(
        _ own: SettingsRequest.Response,
        _ other: SettingsRequest.Response,
        keys: [String]
    ) -> [String] {
        let ordered: [String] =
            Self.reportOrder.filter { keys.contains($0) } + keys.filter { !Self.reportOrder.contains($0) }
        return (Self.ports + ordered).compactMap { (key: String) -> String? in
            // Two defaults are not compared, because they can depend on the release and the hardware.
            guard let first: SettingsRequest.Item = own.settings.first(where: { $0.setting == key }),
                let second: SettingsRequest.Item = other.settings.first(where: { $0.setting == key }),
                first.value != second.value, first.from != nil || second.from != nil,
                !Self.ports.contains(key) || (first.value ?? "off" == "off") != (second.value ?? "off" == "off")
            else { return nil }
            return
                "\(key) is \(first.value ?? "not set") on \(own.node) and \(second.value ?? "not set") on \(other.node)"
        }
    }
}
