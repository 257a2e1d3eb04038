import Support

/// Removes a departed member from all reachable nodes. `node forget --json` prints the response.
package struct ForgetRequest: ControlRequest {
    package static let command: String = "forget"

    package var name: String

    package init(name: String) {
        self.name = name
    }

    package struct Response: Codable, Equatable, Sendable {
        /// The node that received the request.
        package var node: String
        /// The member that was removed.
        package var member: String
        /// The nodes that confirmed the removal, sorted by name.
        package var confirmed: [String]
        /// The nodes that did not confirm it, in the format of the HTTP API's partial results.
        package var nodes: [UnavailableNode]

        package var text: String {
            let names: String = self.confirmed.joined(separator: ", ")
            return "Removed \(self.member.escaped) from the member list of \(names.escaped).\n"
        }

        /// Describes the nodes that did not confirm the removal; nil if all did.
        package var failure: String? {
            guard !self.nodes.isEmpty else { return nil }
            var text: String = "some nodes may still list \(self.member.escaped):\n"
            for node in self.nodes { text += "  \(node.name.escaped) \(node.reason.forgetExplanation)\n" }
            return text + "Run the command again when these nodes are reachable and up to date.\n"
        }
    }
}

extension UnavailableNode.Reason {
    /// Why a node did not confirm the removal.
    fileprivate var forgetExplanation: String {
        switch self {
        case .unresponsive: "did not respond"
        case .unlinked: "has no link to this node"
        case .old: "runs a version without this command"
        case .failed: "returned an error or still considers the member alive"
        }
    }
}

/// The request that the node handling a `ForgetRequest` sends to its peers. It affects only the recipient.
package struct ForgetLocallyRequest: ControlRequest {
    package static let command: String = "forget-locally"

    package var name: String
    /// If true, the recipient reports the member's state without removing it.
    package var isDryRun: Bool

    /// The member's state before the request. A live member is never removed.
    package struct Response: Codable, Equatable, Sendable {
        package var isKnown: Bool
        package var isLive: Bool
        /// The number of messages that the outbox holds for the member; nil if it has no queue there.
        var backlog: Int?
    }
}

/// Counts the messages that the reachable nodes hold for a departed member.
package struct BacklogRequest: ControlRequest {
    package static let command: String = "member-backlog"

    package struct Response: Codable, Sendable {
        package var messages: Int
    }

    var name: String

    package init(name: String) {
        self.name = name
    }
}
