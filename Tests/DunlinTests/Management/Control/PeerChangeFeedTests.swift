import DunlinControl
import Testing

@Suite("Per-peer change feed")
struct PeerChangeFeedTests {
    @Test("the change feed sends a removed entry's final value in incremental updates, but not in a full snapshot")
    func finalValue() {
        var feed = PeerChangeFeed<Int, String>(pageSize: 10)
        feed.restart(for: "a")
        _ = feed.takePages()
        feed.update(1, to: "open")
        feed.update(2, to: "open")
        feed.update(2, to: "ticket", isFinal: true)
        feed.restart(for: "b", adding: [(3, "extra")])
        let pages = feed.takePages()
        let expected: [[Int: String]] = [[1: "open", 2: "ticket"], [1: "open", 3: "extra"]]
        #expect(pages.map(\.changed) == expected)
        #expect(pages.map(\.isFirst) == [false, true])
    }

    @Test("the change feed sends an entry's removal once to each active peer, and not to a suspended peer")
    func removal() {
        var feed = PeerChangeFeed<Int, String>(pageSize: 10)
        feed.update(1, to: "open")
        for peer in ["a", "b"] { feed.restart(for: peer) }
        _ = feed.takePages()
        feed.suspend(for: "b")
        feed.update(1, to: nil)
        let pages = feed.takePages()
        #expect(pages.map(\.peer) == ["a"])
        #expect(pages.map(\.removed) == [[1]])
        let remaining = feed.takePages()
        #expect(remaining.isEmpty)
    }
}
