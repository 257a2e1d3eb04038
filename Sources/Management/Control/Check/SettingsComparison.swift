package import Cluster

/// Finds the settings that should be equal on all nodes and are not, for `node check`.
package enum SettingsComparison {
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
        (Self.ports + keys).compactMap { (key: String) -> String? in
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
