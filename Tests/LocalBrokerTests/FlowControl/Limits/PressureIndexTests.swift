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
            let index = PressureIndex(Set(filters.map { PressuredFilter(.full, filter: Array($0.utf8)) }))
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
}
