import Testing

@testable import LocalBroker

@Suite("Retained store: levels")
struct RetainedLevelTests {
    /// The levels below a topic, read in chunks. `+` marks a level with a message, and `/` one with child levels.
    private func levels(_ store: RetainedStore, _ parent: String?, limit: Int) -> [String] {
        var found: [String] = []
        var cursor: RetainedCursor? = .start
        while let from = cursor {
            let parent = parent.map { Array($0.utf8) }
            let part = store.levels(below: parent, from: from, limit: limit, nowMilliseconds: 0)
            #expect(part.levels.count <= limit)
            found += part.levels.map {
                String(decoding: $0.name, as: UTF8.self) + ($0.hasMessage ? "+" : "") + ($0.hasLevels ? "/" : "")
            }
            cursor = part.next
        }
        return found
    }

    @Test(
        "browsing retained topics lists each child level once, and shows whether it has a message or sublevels",
        arguments: [1, 2, 100]
    )
    func levels(limit: Int) {
        let store = RetainedStore()
        for (index, topic) in ["a", "a/b", "a/b/c", "a/d/e", "a-b", "/x", "b/", "c/d/e/f"].enumerated() {
            store.set(topic, "x", stamp: UInt64(index + 1))
        }
        #expect(self.levels(store, nil, limit: limit) == ["/", "a+/", "a-b+", "b/", "c/"])
        #expect(self.levels(store, "a", limit: limit) == ["b+/", "d/"])
        #expect(self.levels(store, "", limit: limit) == ["x+"])
        #expect(self.levels(store, "b", limit: limit) == ["+"])
        #expect(self.levels(store, "c/d", limit: limit) == ["e/"])
        #expect(self.levels(store, "z", limit: limit).isEmpty)
    }

    @Test(
        "browsing retained topics hides a level with only 20 deleted topics, and finds a topic after 10,000 tombstones"
    )
    func deleted() {
        let store = RetainedStore()
        for index in 1...10_000 { store.set("gone/\(index)", "", stamp: UInt64(index)) }
        for index in 1...20 { store.set("all/\(index)", "", stamp: UInt64(index)) }
        store.set("zone", "x", stamp: 1)
        #expect(self.levels(store, nil, limit: 10).contains("zone+"))
        #expect(!self.levels(store, nil, limit: 10).contains { $0.hasPrefix("all") })
    }
}
