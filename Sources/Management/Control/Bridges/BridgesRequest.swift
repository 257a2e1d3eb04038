/// Asks one node about its bridges. `BridgeListRequest` combines the responses for operators.
package struct BridgesRequest: ControlRequest {
    package static let command: String = "local-bridges"

    package enum State: String, Codable, CaseIterable, Sendable {
        /// The node runs the bridge.
        case connected, connecting
        /// The node has the bridge's session but not its settings.
        case orphaned
        /// The node has the bridge's settings but does not run it.
        case standby
    }

    /// One bridge on one node.
    package struct Item: Codable, Equatable, Sendable {
        package typealias State = BridgesRequest.State

        package var name: String
        package var node: String
        package var state: State
        package var address: String?
        /// May contain text from the remote broker.
        package var error: String?
        package var queuedMessages: Int
        package var queuedBytes: Int
        package var sent: UInt64
        package var received: UInt64
        package var rejected: UInt64
        package var dropped: UInt64
        /// Nil from a release without dead letters.
        package var deadLetters: Int?
        /// Whether the connection is compressed; nil unless the node is connected.
        package var isCompressed: Bool?
        /// The IP bytes in both directions. This field and the next two are nil from release 0.7.0.
        package var wireBytes: Int?
        /// Nil unless the node has run the bridge for long enough.
        package var bytesPerMonth: Int?
        package var healthTopic: String?
        /// Identifies the settings; nil for an orphan. This field and the next are only sent between nodes.
        package var fingerprint: String?
        package var holdsSession: Bool?

        package init(
            name: String,
            node: String,
            state: State,
            address: String? = nil,
            error: String? = nil,
            queuedMessages: Int = 0,
            queuedBytes: Int = 0,
            sent: UInt64 = 0,
            received: UInt64 = 0,
            rejected: UInt64 = 0,
            dropped: UInt64 = 0,
            deadLetters: Int? = nil,
            fingerprint: String? = nil,
            holdsSession: Bool? = nil
        ) {
            self.name = name
            self.node = node
            self.state = state
            self.address = address
            self.error = error
            self.queuedMessages = queuedMessages
            self.queuedBytes = queuedBytes
            self.sent = sent
            self.received = received
            self.rejected = rejected
            self.dropped = dropped
            self.deadLetters = deadLetters
            self.fingerprint = fingerprint
            self.holdsSession = holdsSession
        }

        package enum CodingKeys: String, CodingKey {
            case name, node, state, address, error, sent, received, rejected, dropped, fingerprint
            case queuedMessages = "queued_messages"
            case queuedBytes = "queued_bytes"
            case deadLetters = "dead_letters"
            case isCompressed = "compressed"
            case wireBytes = "wire_bytes"
            case bytesPerMonth = "bytes_per_month"
            case healthTopic = "health_topic"
            case holdsSession = "holds_session"
        }

        /// The item without the fields that only nodes exchange.
        package var published: Item {
            var item: Item = self
            (item.fingerprint, item.holdsSession) = (nil, nil)
            return item
        }
    }

    package struct Response: Codable, Equatable, Sendable {
        package var items: [Item]

        package init(items: [Item]) {
            self.items = items
        }
    }
}
