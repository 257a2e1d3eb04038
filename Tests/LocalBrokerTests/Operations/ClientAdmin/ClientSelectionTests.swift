import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Selecting a page of clients")
struct ClientSelectionTests {
    private static func client(_ id: String, since: UInt64 = 1, isConnected: Bool = true) -> ClientStatus {
        ClientStatus(
            id: id,
            userName: nil,
            connected: isConnected ? .init(address: nil, listener: "mqtt", version: .v5) : nil,
            since: since,
            queuedMessages: 0
        )
    }

    private static func page(
        _ clients: [ClientStatus],
        countMax: Int,
        after: String? = nil
    ) -> (ids: [String], hasMore: Bool) {
        var selection = ClientSelection(ClientQuery(after: after, countMax: countMax))
        // Clients are added in several steps, as the shards supply them.
        for client in clients {
            let isWanted = selection.filter.wants(ClientID(text: client.id), isConnected: client.connected != nil)
            if isWanted { selection.add([client]) }
        }
        let page = selection.takePage()
        return (page.clients.map(\.id), page.hasMore)
    }

    @Test("a page of clients has the lowest client IDs, whatever the input order, and says whether more follow")
    func order() {
        let ids = (10..<60).map { "c\($0)" }
        var generator = SplitMix64(seed: 7)
        for countMax in [1, 2, 7, 49, 50, 51] {
            let page = Self.page(ids.shuffled(using: &generator).map { Self.client($0) }, countMax: countMax)
            #expect(page.ids == Array(ids.prefix(countMax)))
            #expect(page.hasMore == (countMax < ids.count))
        }
    }

    @Test("consecutive pages of the client list contain every client exactly once")
    func pages() {
        let ids = ["", "A", "B", "a", "a1", "a\u{301}", "b", "\u{e1}", "日"]
        var found: [String] = []
        var after: String?
        while true {
            let page = Self.page(ids.reversed().map { Self.client($0) }, countMax: 2, after: after)
            found += page.ids
            guard page.hasMore else { break }
            after = page.ids.last
        }
        #expect(found.map { Array($0.utf8) } == ids.map { Array($0.utf8) })
    }

    @Test("a client that occurs several times in a scan of the sessions is listed once, with its latest connection")
    func twice() {
        var selection = ClientSelection(ClientQuery(countMax: 5))
        selection.add([
            Self.client("a", since: 9, isConnected: false), Self.client("a", since: 3), Self.client("a", since: 5),
            Self.client("b"),
        ])
        let page = selection.takePage()
        #expect(page.clients.map(\.id) == ["a", "b"])
        #expect(page.clients.first?.since == 5)
    }

    @Test("very long client IDs end a page of the client list early, and the page reports that more follow")
    func longIdentifiers() {
        let ids = (10..<40).map { "\($0)" + String(repeating: "x", count: 65_000) }
        let page = Self.page(ids.map { Self.client($0) }, countMax: 100)
        #expect(page.ids == Array(ids.prefix(16)))
        #expect(page.hasMore)
    }

    @Test(
        "a client search matches plain text anywhere in a client ID, but a wildcard pattern must match the whole ID",
        arguments: [
            ("", "anything", true), ("sor-1", "sensor-12", true), ("sor-2", "sensor-12", false),
            ("SENSOR", "sensor", false), ("sensor-*", "sensor-12", true), ("sensor-*", "my-sensor-12", false),
            ("*-12", "sensor-12", true), ("*-1", "sensor-12", false), ("s*r*2", "sensor-12", true),
            ("s*o*o*", "sensor-12", false), ("sensor-1?", "sensor-12", true), ("sensor-?", "sensor-12", false),
            ("?", "é", true), ("??", "é", false), ("*?", "", false), ("*", "", true), ("**", "a", true),
            ("*ab", "aab", true), ("*é?", "éé日", true), ("a*", "", false),
        ]
    )
    func pattern(text: String, identifier: String, isLike: Bool) {
        let pattern = IdentifierPattern(text)
        #expect(ClientID(text: identifier).withBytes { pattern.matches($0) } == isLike)
    }
}
