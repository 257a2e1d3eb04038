package import LocalBroker

/// Asks which of a node's clients would receive a message on a topic, or subscribe to exactly a given filter.
package struct ReceiversRequest: ControlRequest {
    package static let command = "receivers"

    package var topic: String?
    package var filter: String?

    package init(topic: String) {
        self.topic = topic
    }

    package init(filter: String) {
        self.filter = filter
    }

    package func respond(by broker: Broker) async -> Response {
        if let filter { return Response(await broker.subscribers(to: filter)) }
        return Response(await broker.receivers(of: self.topic ?? ""))
    }

    package struct Response: Codable, Equatable, Sendable {
        package var items: [Item]
        /// Whether there are more receivers than are listed.
        package var more: Bool
        /// Subscribers whose ACLs keep the message from them.
        package var denied: [Item]
    }

    package struct Item: Codable, Equatable, Sendable {
        package var client: ClientsRequest.Item
        /// The client's filters that matched.
        package var filters: [String]
        /// Whether messages are queued while the client is offline.
        package var queues: Bool
        /// For how long the oldest message has been waiting although the client is connected.
        package var delaySeconds: Int?

        package enum CodingKeys: String, CodingKey {
            case client, filters, queues
            case delaySeconds = "delay_seconds"
        }
    }
}

extension ReceiversRequest.Response {
    package init(_ receivers: TopicReceivers) {
        func items(mayRead: Bool) -> [ReceiversRequest.Item] {
            receivers.clients.filter { $0.mayRead == mayRead }.map {
                .init(
                    client: ClientsRequest.Item($0.client),
                    filters: $0.filters,
                    queues: $0.isQueued,
                    delaySeconds: $0.delaySeconds
                )
            }
        }
        self.init(items: items(mayRead: true), more: receivers.hasMore, denied: items(mayRead: false))
    }
}
