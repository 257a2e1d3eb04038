import Protocol
import Testing

@testable import DunlinBridgeCore

@Suite("Bridge topic rules")
struct TopicMapTests {
    private func apply(_ map: TopicMap, _ topic: String) -> (topic: String, qos: QoS)? {
        var result = Array("previous".utf8)
        let qos = Array(topic.utf8).withUnsafeBytes { map.map($0.bytes, into: &result) }
        return qos.map { (String(decoding: result, as: UTF8.self), $0) }
    }

    /// Returns every path of up to `depth` levels that can be formed from `levels`.
    private func paths(_ levels: [String], depth: Int) -> [String] {
        guard depth > 1 else { return levels }
        return levels + self.paths(levels, depth: depth - 1).flatMap { path in levels.map { "\(path)/\($0)" } }
    }

    static let mappings: [(String, String?, String, String?)] = [
        ("a/#", nil, "a/b", "a/b"), ("a/#", nil, "ab", nil), ("a", "x/y", "a", "x/y"),
        ("a/+/t", "x/t/+", "a/7/t", "x/t/7"), ("+/+/#", "x/+/y/+/#", "1//3/4", "x/1/y//3/4"),
        ("a/#", "x/y/#", "a", "x/y"), ("a/#", "x/#", "a/", "x/"), ("a/#", "#", "a", ""),
        ("a/+/#", "+/x/#", "a/b", "b/x"), ("#", "site/#", "a/b", "site/a/b"), ("#", "x/#", "$SYS/a", nil),
        ("$aws/#", "aws/#", "$aws/ü", "aws/ü"), ("+", "x/+/", "a", "x/a/"),
    ]

    @Test("a bridge rule copies the levels that its wildcards match into the destination topic", arguments: mappings)
    func maps(source: String, destination: String?, topic: String, expected: String?) {
        let rule = BridgeRule(source, as: destination)
        #expect(rule.problem(.outgoing) == nil)
        #expect(self.apply(TopicMap([rule]), topic)?.topic == expected)
    }

    @Test("if several bridge rules match, a message gets the first rule's topic and the highest QoS")
    func overlapping() {
        let map = TopicMap([
            BridgeRule("a/+", as: "first/+", qos: .atMostOnce), BridgeRule("a/b", as: "second", qos: .exactlyOnce),
            BridgeRule("a/+", as: "third/+"),
        ])
        #expect(self.apply(map, "a/b")?.topic == "first/b")
        #expect(self.apply(map, "a/b")?.qos == .exactlyOnce)
        #expect(self.apply(map, "a/c")?.qos == .atLeastOnce)
        #expect(map.filters.map(\.filter) == ["a/+", "a/b"])
        #expect(map.filters.map(\.qos) == [.atLeastOnce, .exactlyOnce])
    }

    @Test("bridge filters that differ only in Unicode normalization stay separate")
    func normalization() {
        #expect(TopicMap(["\u{e9}", "e\u{301}"]).filters.count == 2)
    }

    @Test("a two-way bridge rule maps every matching topic to the remote broker and back to the original")
    func roundTrip() {
        let topics = self.paths(["a", "bb", ""], depth: 4).filter { !$0.isEmpty }
        for filter in self.paths(["a", "", "+", "#"], depth: 3) where TopicFilter.isValid(filter) {
            var bridge = BridgeConfiguration(name: "hq", to: ["hq"], clientID: "g")
            bridge.both = [BridgeRule(filter, as: "site/" + filter)]
            let rules = BridgeRules(bridge)
            let matching = topics.filter { TopicFilter.matches(filter: filter, topic: $0) }
            let sent = topics.compactMap { self.apply(rules.outgoing, $0)?.topic }
            #expect(sent == matching.map { "site/" + $0 })
            #expect(sent.compactMap { self.apply(rules.incoming, $0)?.topic } == matching)
            #expect(rules.mayEcho)
        }
    }

    @Test("two bridge rule filters are reported as overlapping if and only if some topic matches both")
    func overlaps() {
        let topics = self.paths(["a", "ab", "$a"], depth: 3)
        let filters = self.paths(["a", "ab", "$a", "+", "#"], depth: 3).filter { TopicFilter.isValid($0) }
        let matched = filters.map { filter in Set(topics.filter { TopicFilter.matches(filter: filter, topic: $0) }) }
        let patterns = filters.map { RuleFilter($0) }
        for one in filters.indices {
            let wrong = filters.indices.filter {
                patterns[one].overlaps(patterns[$0]) == matched[one].isDisjoint(with: matched[$0])
            }
            #expect(wrong.isEmpty, "\(filters[one])")
        }
    }
}
