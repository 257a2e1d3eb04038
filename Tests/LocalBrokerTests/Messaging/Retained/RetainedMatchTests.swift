import TestSupport
import Testing

@testable import LocalBroker

@Suite("Retained store: matching")
struct RetainedMatchTests {
    static let topics = [
        "a", "a/b", "a/b/c", "a-b", "a/", "a//", "/", "//", "/a", "b", "b/a", "b/b", "b/b/c", "c/x/d", "c/y/d", "c/y/e",
        "c/z", "$SYS", "$SYS/a", "$SYS/a/b", "$a", "$SYSx/a", "!", "0", "a/$b", "sport/tennis", "sport/tennisx",
        "\u{1}",
    ]

    static let filters = [
        "#", "+", "+/+", "+/+/+", "a", "a/#", "a/+", "a/b/#", "+/b", "+/b/#", "+/b/c", "c/+/d", "c/+/#", "c/+/e", "/#",
        "/+", "+/", "//", "//#", "$SYS/#", "$SYS/+", "$SYS/+/b", "$SYS", "+/a", "+/a/b", "sport/+", "sport/tennis/#",
        "nothing", "nothing/#", "z/+", "+/nothing", "a/+/c", "+//", "+/+/d", "c/y/+", "/a/#",
    ]

    private func filled() -> RetainedStore {
        let store = RetainedStore()
        for (index, topic) in Self.topics.enumerated() {
            store.set(topic, "x", stamp: UInt64(index + 1))
        }
        return store
    }

    @Test("filters match retained topics as section 4.7 of the MQTT specification requires", arguments: filters)
    func matches(_ filter: String) {
        let expected = Self.topics.filter { naiveMatch(filter: filter, topic: $0) }
        let store = self.filled()
        let found = store.topics(filter)
        #expect(found.count == expected.count)
        #expect(Set(found) == Set(expected))
        #expect(store.topics(filter, chunk: 1) == found)
        #expect(store.topics(filter, chunk: 100) == found)
    }

    @Test("retained topics are sorted level by level, so that a topic is directly followed by its subtopics")
    func order() {
        let store = RetainedStore()
        for topic in ["a-b", "a/b", "a", "a/b/c", "ab", "a/!"] {
            store.set(topic, "x", stamp: 1)
        }
        #expect(store.topics("#") == ["a", "a/!", "a/b", "a/b/c", "a-b", "ab"])
    }

    @Test(
        "a paged search across two retained stores finds each topic once, even if one store needs more pages",
        arguments: [1, 2, 5, 100]
    )
    func twoStores(limit: Int) {
        let (left, right) = (RetainedStore(), RetainedStore())
        let topics = (0..<40).map { "t/\($0)" } + (0..<20).map { "u/\($0)/v" }
        for (index, topic) in topics.enumerated() { (index < 30 ? left : right).set(topic, "x", stamp: 1) }
        // With many topics that do not match, one store needs more chunks than the other.
        for index in 0..<300 { left.set("u/\(index)/w", "x", stamp: 1) }
        for filter in ["#", "+/+/v", "t/#", "u/3/v"] {
            var found: [String] = []
            var cursor: RetainedCursor? = .start
            while let from = cursor {
                let chunks = [left, right].map {
                    $0.matches(filter: octets(filter), from: from, limit: limit, nowMilliseconds: 0)
                }
                let chunk = chunks[0].joined(with: chunks[1])
                found += chunk.entries.map(\.topicText)
                cursor = chunk.next
            }
            #expect(found.sorted() == (left.topics(filter) + right.topics(filter)).sorted(), "\(filter)")
        }
    }

    @Test(
        "the retained store matches random topics and filters like a naive reference implementation",
        arguments: [1, 2, 3] as [UInt64]
    )
    func random(seed: UInt64) {
        var generator = SplitMix64(seed: seed)
        let store = RetainedStore()
        var topics: Set<String> = []
        for stamp in 1...1200 as ClosedRange<UInt64> {
            let topic = RoutingRandomTests.topic(&generator)
            if Int.random(in: 0..<3, using: &generator) == 0 {
                store.set(topic, "", stamp: stamp)
                topics.remove(topic)
            } else {
                store.set(topic, "x", stamp: stamp)
                topics.insert(topic)
            }
        }
        #expect(store.count == topics.count)
        let split = topics.map { ($0, naiveLevels($0)) }
        for _ in 0..<150 {
            let filter = RoutingRandomTests.filter(&generator)
            let levels = naiveLevels(filter)
            let expected = split.filter { naiveMatch(filter: levels, topic: $0.1) }.map(\.0)
            let chunk = Int.random(in: 1...50, using: &generator)
            #expect(store.topics(filter, chunk: chunk).sorted() == expected.sorted(), "seed \(seed), filter \(filter)")
        }
    }

    @Test(
        "a search of the retained store skips the subtrees that its filter cannot match",
        arguments: ["x/+/temperature", "+/500/temperature", "x/#"]
    )
    func skips(filter: String) {
        let store = RetainedStore()
        // Add many topics that do not match, before, between and after those that do.
        for index in 0..<5000 {
            store.set("noise/\(index)", "x", stamp: 1)
            store.set("zoo/\(index)", "x", stamp: 1)
        }
        for device in ["500", "501"] {
            for leaf in 0..<2000 {
                store.set("x/\(device)/\(leaf)", "x", stamp: 1)
            }
            store.set("x/\(device)/temperature", "x", stamp: 1)
        }
        let found = store.matches(filter: octets(filter), limit: 5, nowMilliseconds: 0)
        #expect(!found.entries.isEmpty)
        #expect(found.entries.count == 5 || found.next == nil)
    }

    @Test("a paged search returns each retained topic exactly once, even if the store is modified between pages")
    func cursorSurvivesChanges() {
        var generator = SplitMix64(seed: 99)
        let store = RetainedStore()
        var stamp: UInt64 = 0
        func set(_ topic: String, _ payload: String) {
            stamp += 1
            store.set(topic, payload, stamp: stamp)
        }
        for index in 0..<1000 {
            set("keep/\(index)/v", "x")
            set("come/\(index)/v", "x")
        }
        var seen: [String: Int] = [:]
        var cursor: RetainedCursor? = .start
        while let from = cursor {
            let chunk = store.matches(filter: octets("+/+/v"), from: from, limit: 10, nowMilliseconds: 0)
            for entry in chunk.entries {
                seen[entry.topicText, default: 0] += 1
            }
            cursor = chunk.next
            for _ in 0..<20 {
                let number = Int.random(in: 0..<1200, using: &generator)
                set("come/\(number)/v", Bool.random(using: &generator) ? "" : "y")
                set("keep/\(Int.random(in: 0..<1000, using: &generator))/v", "z")
            }
            store.purge(nowMilliseconds: 0)
        }
        #expect((0..<1000).allSatisfy { seen["keep/\($0)/v"] == 1 })
        #expect(seen.values.allSatisfy { $0 == 1 })
    }
}
