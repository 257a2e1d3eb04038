import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("The index of pressured filters")
struct PressureIndexTests {
    @Test("the index of filters under backpressure matches a topic exactly when one of those filters matches it")
    func matching() {
        var generator = SplitMix64(seed: 1)
        func path(_ levels: [String]) -> String {
            (0...generator.next() % 3).map { _ in levels[Int(generator.next() % UInt64(levels.count))] }.joined(
                separator: "/"
            )
        }
        var outcomes: Set<Bool> = []
        for round in 0..<500 {
            let filters = [path(["a", "b", "+", "$s"]), round % 50 == 0 ? "#" : path(["a", "", "+"]) + "/#"]
            let index = PressureIndex(filters.map { PressuredFilter(.full, filter: Array($0.utf8)) })
            let topic = path(["a", "b", "$s"]) + (round % 5 == 0 ? "/" : "")
            let expected = filters.contains { TopicFilter.matches(filter: $0, topic: topic) }
            let found = Array(topic.utf8).withUnsafeBytes {
                [index.has(.full, topic: $0), index.has(.slow, topic: $0)]
            }
            #expect(found == [expected, false], "\(filters) \(topic)")
            outcomes.insert(expected)
        }
        #expect(outcomes.count == 2)
    }

    @Test("a long list of filters under backpressure matches by both its exact filters and its wildcards")
    func longList() {
        let filters = (0..<500).map { "tag/\($0)" } + ["line/+/state", "alarm/#"]
        let index = PressureIndex(Self.entries(.slow, filters) + Self.entries(.full, ["tag/500"]))
        for topic in ["tag/0", "tag/499", "tag/500", "tag", "tag/1/", "line/1/state", "line/1", "alarm", "alarm/1"] {
            let expected = filters.contains { TopicFilter.matches(filter: $0, topic: topic) }
            let found = Array(topic.utf8).withUnsafeBytes {
                [index.has(.slow, topic: $0), index.has(.full, topic: $0)]
            }
            #expect(found == [expected, topic == "tag/500"], "\(topic)")
        }
    }

    @Test("a filter under backpressure on two shards is listed once, and reordering a shard's filters is no change")
    func table() {
        let table = PressureTable()
        #expect(table.replace(Self.entries(.slow, ["a", "b"]), of: .shard(0)))
        #expect(!table.replace(Self.entries(.slow, ["b", "a"]), of: .shard(0)))
        #expect(table.replace(Self.entries(.slow, ["a", "c"]), of: .shard(0)))
        #expect(table.replace(Self.entries(.slow, ["c", "d"]), of: .shard(1)))
        #expect(table.local.count == 3)
        #expect(Set(table.local) == Set(Self.entries(.slow, ["a", "c", "d"])))
    }

    @Test("a listing has no effect after it has ended, and the same effect when it returns", arguments: [0, 10])
    func returningListing(seconds: Int) {
        let table = PressureTable()
        for _ in 0..<2 {
            #expect(table.replace(Self.entries(.full, ["a"]), of: .shard(0)) && table.hasFullQueue)
            #expect(table.replace([], of: .shard(0)) && !table.hasFullQueue && table.local.isEmpty)
            for _ in 0..<seconds { table.onSecond() }
        }
        #expect(table.replace(Self.entries(.slow, ["a"]), of: .shard(0)) && !table.hasFullQueue)
    }

    private static func entries(_ condition: PressuredFilter.Condition, _ filters: [String]) -> [PressuredFilter] {
        filters.map { PressuredFilter(condition, filter: Array($0.utf8)) }
    }
}
