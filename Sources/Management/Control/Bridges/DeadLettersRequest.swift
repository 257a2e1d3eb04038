package import LocalBroker
import Protocol
import Support

/// Lists, retries or purges a bridge's dead letters, on all nodes that are involved.
package struct DeadLettersRequest: ControlRequest {
    package static let command: String = "dead-letters"
    /// The valid page sizes. A full page must fit into a peer's response, even with the longest topics and reasons.
    package static let limits: ClosedRange<Int> = 1...500
    package static let limitDefault: Int = 20

    package enum Action: String, Codable, Sendable {
        case list, retry, purge
    }

    package struct Item: Codable, Equatable, Sendable {
        package var time: String
        package var topic: String
        package var qos: Int
        /// The size of the payload.
        package var bytes: Int
        package var reason: String
    }

    package struct Response: Codable, Equatable, Sendable {
        package var bridge: String
        /// The number of dead letters before the action.
        package var count: Int
        /// The oldest dead letters; empty unless the action was `list`.
        package var items: [Item] = []
        package var nodes: [UnavailableNode]

        package func text(after action: Action) -> String {
            let amount: String = BridgeText.deadLetters(self.count)
            let rows: [[String]] = self.items.map {
                [$0.time, $0.topic.escaped, "\($0.qos)", "\($0.bytes)", $0.reason.escaped]
            }
            let result: String =
                switch action {
                case _ where self.count == 0: "Bridge \(self.bridge.escaped) has no dead letters.\n"
                case .retry: "Moving \(amount) to the end of the queue.\n"
                case .purge: "Deleted \(amount).\n"
                case .list:
                    TextTable.render([["time", "topic", "qos", "bytes", "reason"]] + rows)
                        + (rows.count < self.count ? "\nThese are the oldest \(rows.count) of \(amount).\n" : "")
                }
            return result + self.nodes.map { "\($0.name.escaped) did not respond, and may have more.\n" }.joined()
        }
    }

    package var bridge: String
    package var action: Action
    package var limit: Int

    package init(bridge: String, action: Action, limit: Int = Self.limitDefault) {
        self.bridge = bridge
        self.action = action
        self.limit = limit
    }

    /// - Parameter respondLocally: this node's response to `LocalDeadLettersRequest`.
    package func respond(
        on status: StatusCollector,
        respondLocally: (LocalDeadLettersRequest) async throws -> LocalDeadLettersRequest.Response
    ) async throws -> Response {
        guard Self.limits.contains(self.limit) else {
            throw ControlFailure("the limit must be between \(Self.limits.lowerBound) and \(Self.limits.upperBound)")
        }
        let survey: BridgeSurvey = await BridgeSurvey.take(from: status)
        let places: [BridgesRequest.Item] = survey.items(of: self.bridge)
        guard !places.isEmpty else {
            throw ControlFailure(
                "there is no bridge '\(self.bridge.logged)'; '\(ProgramName.current) bridges' lists them"
            )
        }
        let count: Int = places.reduce(0) { $0 &+ ($1.deadLetters ?? 0) }
        var response: Response = Response(bridge: self.bridge, count: count, nodes: survey.list.nodes)
        guard count > 0 else { return response }
        // The node that runs the bridge fetches the dead letters for a retry.
        let nodes: [String] = places.filter {
            self.action == .retry ? $0.state == .connected || $0.state == .connecting : $0.deadLetters ?? 0 > 0
        }.map(\.node)
        guard !nodes.isEmpty else { throw ControlFailure("no node runs the bridge; configure it, and then retry") }
        let request: LocalDeadLettersRequest = LocalDeadLettersRequest(request: self)
        for node in nodes {
            let isLocal: Bool = node == status.identity.name
            response.items += try await (isLocal ? respondLocally(request) : status.send(request, ofPeer: node))
                .items
        }
        response.items = Array(response.items.prefix(self.limit))
        return response
    }
}

/// One node's part of a `DeadLettersRequest`.
package struct LocalDeadLettersRequest: ControlRequest {
    package static let command: String = "local-dead-letters"

    package struct Response: Codable, Sendable {
        package var items: [DeadLettersRequest.Item]

        package init(_ letters: [DeadLetter]) {
            self.items = letters.map {
                DeadLettersRequest.Item(
                    time: TimeText.of(milliseconds: $0.time),
                    topic: $0.topic,
                    qos: Int($0.qos.rawValue),
                    bytes: $0.payloadBytes,
                    reason: $0.reason
                )
            }
        }
    }

    package var request: DeadLettersRequest
}
