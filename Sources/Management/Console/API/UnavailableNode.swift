/// A node that is missing from a combined response, and the reason.
struct UnavailableNode: Codable, Equatable, Sendable {
    enum Reason: String, Codable, CaseIterable, Sendable {
        case unresponsive = "silent"
        case unlinked, old
        /// The node returned an error or an unreadable response.
        case failed
    }

    var name: String
    var reason: Reason

    private enum CodingKeys: String, CodingKey {
        case name
        case reason = "answer"
    }
}
