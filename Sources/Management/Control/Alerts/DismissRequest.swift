import Cluster
import NIOCore
import Support

/// Dismisses alerts about lost or corrupt data. A field that is nil matches any value.
package struct DismissRequest: ControlRequest {
    package static let command: String = "dismiss"

    package struct Response: Codable, Sendable {
        /// The alerts that were dismissed.
        package var items: [Alert]
        /// Why other alerts may remain.
        package var problems: [String]

        package init(items: [Alert], problems: [String] = []) {
            self.items = items
            self.problems = problems
        }

        package var text: String {
            self.items.isEmpty
                ? "No alerts were dismissed.\n" : self.items.map { "Dismissed: \($0.message.escaped)\n" }.joined()
        }
    }

    var kind: String?
    var node: String?
    var subject: String?

    package init(kind: String?, node: String? = nil, subject: String?) {
        self.kind = kind
        self.node = node
        self.subject = subject
    }

    /// Why the request is invalid; nil if it is valid.
    package var problem: String? {
        let kinds: [String] = Alert.Kind.allCases.filter(\.isLoss).map(\.rawValue)
        guard let kind, !kinds.contains(kind) else { return nil }
        return
            "'\(kind.logged)' cannot be dismissed; use one of \(kinds.joined(separator: ", ")); other alerts end with their causes"
    }

    package func matches(_ alert: Alert) -> Bool {
        alert.knownKind?.isLoss == true && self.kind ?? alert.kind == alert.kind
            && self.node ?? alert.node == alert.node
            && self.subject ?? alert.subject == alert.subject
    }

    /// Sends the request to the other nodes, and adds their responses to this node's.
    package func forward(from node: StatusCollector, own: Response) async -> Response {
        let (responses, missing) = await node.queryPeers(self, within: .seconds(5))
        return Response(
            items: own.items + responses.flatMap(\.body.items),
            problems: own.problems + responses.flatMap(\.body.problems) + missing.map(\.explanation)
        )
    }
}

/// Tells a peer that the sender's alerts have changed, so that healthy nodes rarely need to ask each other.
package struct AlertsChangedRequest: ControlRequest {
    package static let command: String = "alerts-changed"
    package typealias Response = [String: String]

    package static func send(from node: StatusCollector) async {
        // A peer that misses this notification finds the change in its next survey.
        _ = await node.queryPeers(Self(), within: .seconds(1))
    }
}
