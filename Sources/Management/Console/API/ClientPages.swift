import DunlinControl
import LocalBroker
import Support

/// The position in a list that is read from one node after another.
struct PageCursor: Equatable, Sendable {
    var node: String
    /// That node's own cursor; nil to start at its first item.
    var after: String?

    init(node: String, after: String? = nil) {
        self.node = node
        self.after = after
    }

    /// Nil if the text is not a valid cursor.
    init?(_ text: String) {
        let parts = text.split(separator: ".", omittingEmptySubsequences: false)
        guard parts.count == 2, let node = Base64.decodeForURLs(String(parts[0])) else { return nil }
        guard let name = String(validating: node, as: UTF8.self), !name.isEmpty else { return nil }
        self.init(node: name, after: parts[1].isEmpty ? nil : String(parts[1]))
    }

    var text: String { "\(Base64.encodeForURLs(Array(self.node.utf8))).\(self.after ?? "")" }
}

/// The clients of all nodes, page by page.
struct ClientPages: Sendable {
    typealias Page = ItemPage<NodeItem<ClientsQuestion.Item>>

    static let limits = 1...200
    static let limitDefault = 50

    var search: String?
    var user: String?
    var address: String?
    var anyField: String?
    var failover: FailoverExposure.Cost?
    var state: ClientsQuestion.State?
    var limit = Self.limitDefault
    var after: PageCursor?

    /// - Parameters:
    ///   - names: the nodes, in order.
    ///   - ask: sends the request to one node, and throws if it does not respond.
    func page(
        of names: [String],
        ask: (ClientsQuestion, String) async throws(ConsoleProblem) -> ClientsQuestion.Answer
    ) async throws(ConsoleProblem) -> Page {
        let pages: NodePages = NodePages(limit: self.limit, after: self.after)
        return try await pages.page(of: names) { name, limit, after throws(ConsoleProblem) in
            let question: ClientsQuestion = self.question(limit: limit, after: after)
            let answer: ClientsQuestion.Answer = try await ask(question, name)
            guard question.isHonored(by: answer) else { throw ConsoleProblem(NodeNote(name: name, answer: .old)) }
            return ItemPage(items: answer.items, next: answer.next)
        }
    }

    func question(limit: Int, after: String? = nil, sort: ClientsQuestion.Sort? = nil) -> ClientsQuestion {
        var question: ClientsQuestion = ClientsQuestion(
            search: self.search,
            state: self.state,
            limit: limit,
            after: after,
            sort: sort
        )
        question.user = self.user
        question.address = self.address
        question.anyField = self.anyField
        question.failover = self.failover
        return question
    }
}
