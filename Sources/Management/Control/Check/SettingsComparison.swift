package import Cluster
import NIOCore

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Finds the settings that should be equal on all nodes and are not, for `node check`.
package enum SettingsComparison {
    /// If these differ, a client or its messages are treated differently after a failover. Bridges, users and access
    /// files have their own checks.
    package static let keys: [String] = [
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
    /// Nodes on one host need different ports, so only open and closed ones are told apart.
    private static let ports: [String] = ["mqtt-port", "mqtts-port", "ws-port", "wss-port"]

    package static func differences(
        from own: SettingsRequest.Response,
        in cluster: ClusterService
    ) async throws -> [String] {
        let request = ControlMessage.Request(command: SettingsRequest.command, body: SettingsRequest())
        let peers: [PeerResponse] = await cluster.query(ByteBuffer(bytes: try ControlMessage.encode(request)))
        return peers.sorted { $0.name < $1.name }.flatMap { (peer: PeerResponse) -> [String] in
            peer.body(SettingsRequest.Response.self).map { Self.compare(own, $0) } ?? []
        }
    }

    static func compare(_ own: SettingsRequest.Response, _ other: SettingsRequest.Response) -> [String] {
        (Self.ports + Self.keys).compactMap { (key: String) -> String? in
            // Defaults can depend on the release and the hardware.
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

extension PeerResponse {
    /// Nil if the peer did not respond, or its response is unreadable.
    func body<Body: Codable & Sendable>(_ type: Body.Type) -> Body? {
        guard case .response(let line) = self.outcome else { return nil }
        return try? JSONDecoder().decode(ControlMessage.Response<Body>.self, from: Data(line.readableBytesView)).body
    }
}
