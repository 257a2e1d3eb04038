import Testing

@testable import DunlinConsole
@testable import DunlinControl

@Suite("Clients of a whole cluster, page by page")
struct ClientPagesTests {
    /// The clients of each node. A node that is not listed here does not respond.
    private let nodes: [String: [String]] = ["a": ["c1", "c2", "c3"], "b": [], "c": ["c4"], "d": ["c5", "c6"]]

    private func respond(_ request: ClientsRequest, _ node: String) throws(ConsoleProblem) -> ClientsRequest.Response {
        guard let all = self.nodes[node] else { throw ConsoleProblem(UnavailableNode(name: node, reason: .unlinked)) }
        let rest = all.filter { $0 > request.after ?? "" }
        let items = rest.prefix(request.limit ?? 0).map {
            ClientsRequest.Item(id: $0, state: .connected, queuedMessages: 0)
        }
        return ClientsRequest.Response(items: items, next: rest.count > items.count ? items.last?.id : nil)
    }

    private func list(_ limit: Int, _ names: [String]) async throws -> [[String]] {
        var pages = ClientPages()
        pages.limit = limit
        var found: [[String]] = []
        while true {
            let page = try await pages.page(of: names) { request, name throws(ConsoleProblem) in
                try self.respond(request, name)
            }
            found.append(page.items.map { "\($0.node)/\($0.body.id)" })
            guard let next = page.next else { return found }
            let cursor: PageCursor = try #require(PageCursor(next))
            pages.after = cursor
        }
    }

    @Test("paging through a cluster's clients lists each one once, and the last page is not empty", arguments: 1...7)
    func pages(limit: Int) async throws {
        let found = try await self.list(limit, ["a", "b", "c", "d"])
        #expect(found.flatMap(\.self) == ["a/c1", "a/c2", "a/c3", "c/c4", "d/c5", "d/c6"])
        #expect(found.allSatisfy { !$0.isEmpty && $0.count <= limit })
        #expect(found.count == (6 + limit - 1) / limit)
    }

    @Test("the cluster's client list reports an unreachable node, and still has the other nodes' clients")
    func missing() async throws {
        let page = try await ClientPages().page(of: ["a", "b2", "c"]) { request, name throws(ConsoleProblem) in
            try self.respond(request, name)
        }
        #expect(page.items.count == 4 && page.next == nil)
        #expect(page.nodes == [UnavailableNode(name: "b2", reason: .unlinked)])
    }

    @Test("a client list cursor is URL-safe for any node name, and malformed cursors are rejected")
    func cursors() {
        for cursor in [PageCursor(node: "n1.local:é", after: "YWJj"), PageCursor(node: "n1")] {
            #expect(PageCursor(cursor.text) == cursor)
            #expect(cursor.text.utf8.allSatisfy { $0 > 0x20 && !"&=+%/?#".utf8.contains($0) })
        }
        for wrong in ["", ".", "n1", "a.b.c", "%.", ".abc"] { #expect(PageCursor(wrong) == nil, "\(wrong)") }
    }
}
