import DunlinControl
import LocalBroker
import Support

/// The position in a list that is read from one node after another.
struct PageCursor: Equatable, Sendable {
    var node: String
    /// The cursor within the list of `node`; nil to start at its first item.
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
    typealias Page = ItemPage<NodeItem<ClientsRequest.Item>>

    static let limits = 1...200
    static let limitDefault = 50

    var search: String?
    var user: String?
    var address: String?
    var anyField: String?
    var failover: FailoverExposure.Cost?
    var state: ClientsRequest.State?
    var limit = Self.limitDefault
    var after: PageCursor?

    /// - Parameters:
    ///   - names: the nodes, in order.
    ///   - send: sends the request to one node, and throws if it does not respond.
    func page(
        of names: [String],
        send: (ClientsRequest, String) async throws(ConsoleProblem) -> ClientsRequest.Response
    ) async throws(ConsoleProblem) -> Page {
        let pages: NodePages = NodePages(limit: self.limit, after: self.after)
        return try await pages.page(of: names) { name, limit, after throws(ConsoleProblem) in
            let request: ClientsRequest = self.request(limit: limit, after: after)
            let response: ClientsRequest.Response = try await send(request, name)
            return ItemPage(items: response.items, next: response.next)
        }
    }

    func request(limit: Int, after: String? = nil, sort: ClientsRequest.Sort? = nil) -> ClientsRequest {
        var request: ClientsRequest = ClientsRequest(
            search: self.search,
            state: self.state,
            limit: limit,
            after: after,
            sort: sort
        )
        request.user = self.user
        request.address = self.address
        request.anyField = self.anyField
        request.failover = self.failover
        return request
    }
}
