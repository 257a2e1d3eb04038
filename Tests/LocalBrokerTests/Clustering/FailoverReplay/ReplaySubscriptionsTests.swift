import Protocol
import Testing

@testable import LocalBroker

@Suite("The subscriptions of a failover replay")
struct ReplaySubscriptionsTests {
    /// Makes each subscription in a round of its own, and returns the filters that get the topic from a replay.
    private func replayed(_ topic: String, _ all: [(String, UInt32)], isResumed: Bool = false) -> [String] {
        var subscriptions = ReplaySubscriptions()
        for (index, (filter, identifier)) in all.enumerated() {
            _ = subscriptions.add(
                .init(filter: Array(filter.utf8), options: .init(qos: 0), identifier: identifier),
                to: ReplayRound(isResumed: isResumed && index == 0)
            )
        }
        return Array(topic.utf8).withUnsafeBytes { subscriptions.matches($0) }.filter(\.isReplayed).map {
            String(decoding: $0.subscription.filter, as: UTF8.self)
        }
    }

    @Test("a topic is replayed again only for a later subscription with a new identifier and a new filter")
    func identifiers() {
        let all: [(String, UInt32)] = [("a/#", 1), ("a/+", 1), ("+/b", 0), ("a/b", 2), ("a/b", 3), ("a/c", 4)]
        #expect(self.replayed("a/b", all) == ["a/#", "a/b"])
    }

    @Test("a topic of a resumed session is not replayed again for a new identifier")
    func resumed() {
        #expect(self.replayed("a/b", [("a/#", 1), ("a/b", 2)], isResumed: true) == ["a/#"])
    }

    @Test(
        "the index of replayed subscriptions finds the same filters as matching each of them",
        arguments: ["a", "a/", "/", "a/b", "a/b/c", "$x/b", "1/2/3/4/5/6/7/8", "1/2/3/4/5/6/7/8/9/10"]
    )
    func index(topic: String) {
        let filters = [
            "#", "+", "a/#", "a/+", "+/+", "/", "a/+/c", "$x/#", "1/2/3/4/5/6/7/8/#", "1/+/3/4/5/6/7/8/+/10",
        ]
        let expected = filters.filter { filter in
            Array(topic.utf8).withUnsafeBytes { topic in
                Array(filter.utf8).withUnsafeBytes { TopicFilter.matches(filter: $0, topic: topic) }
            }
        }
        #expect(self.replayed(topic, filters.enumerated().map { ($1, UInt32($0 + 1)) }) == expected)
    }
}
