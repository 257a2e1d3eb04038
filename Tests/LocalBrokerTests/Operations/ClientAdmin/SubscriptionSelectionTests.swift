import Testing

@testable import LocalBroker

@Suite("Pages of subscriptions")
struct SubscriptionSelectionTests {
    private func rows(clients: [String], filters: [String]) -> [ListedSubscription] {
        clients.flatMap { client in
            filters.map { ListedSubscription(client: client, filter: Array($0.utf8), qos: 0, isConnected: true) }
        }
    }

    private func pages(_ rows: [ListedSubscription], limit: Int) -> [[[UInt8]]] {
        var pages: [[[UInt8]]] = []
        while pages.count <= rows.count {
            var selection = SubscriptionSelection(after: pages.last?.last ?? [], countMax: limit)
            for row in rows where selection.mayInclude(client: row.client) {
                selection.add(row)
                #expect(selection.rows.count <= 2 * limit)
            }
            let page = selection.takePage()
            pages.append(page.rows.map(\.key))
            if !page.hasMore { break }
        }
        return pages
    }

    @Test("paging through subscriptions lists each one once, in order", arguments: [1, 2, 5, 12, 13])
    func order(limit: Int) {
        let rows = self.rows(clients: ["a", "a!", "ab", "é"], filters: ["#", "x", "x/y"])
        let pages = self.pages(Array(rows.reversed()) + rows, limit: limit)
        #expect(Array(pages.joined()) == rows.map(\.key))
        #expect(pages.allSatisfy { !$0.isEmpty })
    }

    @Test("with very long client IDs and filters, a page lists fewer subscriptions and its cursor stays short")
    func longNames() {
        let long = String(repeating: "x", count: 65_534)
        let names = [long + "a", long + "b"]
        let pages = self.pages(self.rows(clients: names, filters: names), limit: 100)
        #expect(pages.map(\.count) == [1, 1, 1, 1])
        #expect(Set(pages.joined()).count == 4)
        #expect(pages.joined().allSatisfy { $0.count < 1100 })
    }
}
