/// A node that is missing from a combined response, and the reason.
struct NodeNote: Codable, Equatable, Sendable {
    enum Answer: String, Codable, CaseIterable, Sendable {
        case silent = "silent", unlinked, old
        /// The node returned an error or an unreadable response.
        case failed
    }

    var name: String
    var answer: Answer

    private enum CodingKeys: String, CodingKey {
        case name
        case answer = "answer"
    }
}
