import NIOCore
import Protocol

/// Learns the addresses of a Dunlin cluster's other members from the connected server.
extension ClientShell {
    /// The reader number of the client's own subscription.
    static let memberReader = -1
    private static let topic = "$SYS/broker/servers/"

    /// Subscribes to the list of members, which the server publishes again when it changes.
    func requestMembers(_ negotiated: NegotiatedSettings) {
        // Some servers of MQTT 3 close the connection instead of refusing a subscription.
        guard self.configuration.learnsServers, negotiated.version == .v5, !self.hasRequestedMembers else { return }
        self.hasRequestedMembers = true
        self.session.subscriptions.add(
            [Subscription(filter: "\(Self.topic)+", maximumQoS: .atMostOnce)],
            for: Self.memberReader
        )
    }

    /// The members' addresses for the transport that the current server uses.
    func members(of server: ServerAddress) -> [ServerAddress] {
        let listener: String? =
            switch server.transport {
            case .tcp: "mqtt"
            case .tls: "mqtts"
            case .webSocket: "ws"
            case .secureWebSocket: "wss"
            case .unixSocket: nil
            }
        return listener.flatMap { self.members[$0] }.map { server.others(in: $0) } ?? []
    }

    func updateMembers(_ items: [MessageFeed.Item]) {
        for item in items where item.message.topic.hasPrefix(Self.topic) {
            self.members[String(item.message.topic.dropFirst(Self.topic.count))] = item.message.text
        }
    }
}
