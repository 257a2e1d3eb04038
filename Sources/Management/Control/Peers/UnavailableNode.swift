import Support

/// A node that is missing from a combined response, and the reason.
package struct UnavailableNode: Codable, Equatable, Sendable {
    package enum Reason: String, Codable, Sendable {
        /// The node did not respond in time.
        case unresponsive = "silent"
        /// There is no link to the node.
        case unlinked
        /// The node's release does not support the request.
        case old
        /// The node returned an error or an unreadable response.
        case failed
    }

    package var name: String
    package var reason: Reason

    package init(name: String, reason: Reason) {
        self.name = name
        self.reason = reason
    }

    private enum CodingKeys: String, CodingKey {
        case name
        case reason = "answer"
    }

    var explanation: String {
        self.reason == .old ? "\(self.name.escaped) runs an older release" : "\(self.name.escaped) did not respond"
    }
}
