package import LocalBroker
import Protocol

/// Looks up a client on one node by its exact identifier, without scanning all clients.
package struct ClientRequest: ControlRequest {
    package static let command = "client"

    package var id: String

    package init(id: String) {
        self.id = id
    }

    package struct Response: Codable, Equatable, Sendable {
        /// Nil if the node has neither the client nor its session.
        package var client: ClientsRequest.Item?
        /// Nil if `client` is nil.
        package var details: Details?
    }

    /// Details that are reported for a single client, but not in lists.
    package struct Details: Codable, Equatable, Sendable {
        package struct Subscription: Codable, Equatable, Sendable {
            package var filter: String
            package var qos: UInt8
        }

        /// 0 if keep alive is disabled; nil while the client is offline.
        package var keepAliveSeconds: Int?
        /// How long the session outlives the connection; nil if it never expires.
        package var sessionExpirySeconds: Int?
        package var queuedBytes: Int
        package var unacknowledgedMessages: Int
        /// The topic of the client's will.
        package var will: String?
        package var subscriptionCount: Int
        /// Up to 1,000 of the client's subscriptions.
        package var subscriptions: [Subscription]

        package enum CodingKeys: String, CodingKey {
            case keepAliveSeconds = "keep_alive_seconds"
            case sessionExpirySeconds = "session_expiry_seconds"
            case queuedBytes = "queued_bytes"
            case unacknowledgedMessages = "unacknowledged_messages"
            case will
            case subscriptionCount = "subscription_count"
            case subscriptions
        }
    }
}

extension ClientRequest.Response {
    package init(_ details: ClientDetails?) {
        self.init(client: nil)
        guard let details else { return }
        self.client = ClientsRequest.Item(details.client, details.traffic)
        let expiry = details.sessionExpirySeconds
        self.details = ClientRequest.Details(
            keepAliveSeconds: details.keepAliveSeconds,
            sessionExpirySeconds: expiry == .max ? nil : Int(expiry),
            queuedBytes: details.queuedBytes,
            unacknowledgedMessages: details.unacknowledgedMessages,
            will: details.willTopic,
            subscriptionCount: details.subscriptionCount,
            subscriptions: details.subscriptions.map { .init(filter: $0.filter, qos: $0.maximumQoS.rawValue) }
        )
    }
}
