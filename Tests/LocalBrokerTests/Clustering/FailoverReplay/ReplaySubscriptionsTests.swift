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

    @Test(
        "a failover replay repeats a topic only for a subscription with a new filter and a new subscription identifier"
    )
    func identifiers() {
        let all: [(String, UInt32)] = [("a/#", 1), ("a/+", 1), ("+/b", 0), ("a/b", 2), ("a/b", 3), ("a/c", 4)]
        #expect(self.replayed("a/b", all) == ["a/#", "a/b"])
    }

    @Test("in a resumed session, a failover replay does not repeat a topic for a new subscription identifier")
    func resumed() {
        #expect(self.replayed("a/b", [("a/#", 1), ("a/b", 2)], isResumed: true) == ["a/#"])
    }

    @Test(
        "the failover replay's subscription index finds the same filters for a topic as testing each filter in turn",
        arguments: [
            "a", "a/", "/", "a/b", "a/b/c", "$x/b", "1/2/3/4/5/6/7/8", "1/2/3/4/5/6/7/8/", "1/2/3/4/5/6/7/8/9",
            "1/2/3/4/5/6/7/8/9/10", "1/2/3/4/5/6/7/8/9/11", "1/2/3/4/5/6/7/8/9/10/11",
        ]
    )
    func index(topic: String) {
        let filters = [
            "#", "+", "a/#", "a/+", "+/+", "/", "a/+/c", "$x/#", "1/2/3/4/5/6/7/8/#", "1/+/3/4/5/6/7/8/+/10",
            "1/2/3/4/5/6/7/8/", "1/2/3/4/5/6/7/8/9", "1/+/3/4/5/6/7/8/9/10", "1/2/3/4/5/6/7/8/9/#",
        ]
        let expected = filters.filter { filter in
            Array(topic.utf8).withUnsafeBytes { topic in
                Array(filter.utf8).withUnsafeBytes { TopicFilter.matches(filter: $0, topic: topic) }
            }
        }
        #expect(self.replayed(topic, filters.enumerated().map { ($1, UInt32($0 + 1)) }) == expected)
    }
}
