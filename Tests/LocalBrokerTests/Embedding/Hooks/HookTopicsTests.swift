import Testing

@testable import LocalBroker

@Suite("The topic filters of a hook")
struct HookTopicsTests {
    private func matchesHook(_ filters: [String], _ topic: String) -> Bool {
        Array(topic.utf8).withUnsafeBytes { HookTopics(filters).contains($0) }
    }

    @Test(
        "a hook applies to a topic only if one of the hook's topic filters matches the topic",
        arguments: [
            (["orders/#"], "orders/1", true), (["orders/#"], "orders", true), (["orders/#"], "order", false),
            (["a", "b/+"], "b/c", true), (["a", "b/+"], "b/c/d", false), (["a", "b/+"], "a", true), ([], "a", false),
            (["#"], "any/topic", true), (["#"], "$own/topic", false), (["#", "$own/#"], "$own/topic", true),
        ]
    )
    func matches(filters: [String], topic: String, isCalled: Bool) {
        #expect(self.matchesHook(filters, topic) == isCalled)
    }
}
