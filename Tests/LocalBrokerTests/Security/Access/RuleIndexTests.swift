import Protocol
import TestSupport
import Testing

@testable import DunlinAuth
@testable import LocalBroker

@Suite("The index of access rules")
struct RuleIndexTests {
    /// Random topics and filters from few levels, so that many of them overlap. Some levels begin with others, and `!`
    /// sorts before the wildcards and the slash.
    private struct Samples {
        var generator: SplitMix64

        mutating func pick<Value>(_ values: [Value]) -> Value {
            values[Int(self.generator.next() % UInt64(values.count))]
        }

        mutating func topic(with others: [String] = []) -> String {
            let levels = ["a", "a!", "ab", "b", "!", "", "$s"] + others
            let text = (0..<self.pick([1, 2, 3, 3, 4])).map { _ in self.pick(levels) }.joined(separator: "/")
            return text.isEmpty ? "/" : text
        }

        mutating func filter(with others: [String] = []) -> String {
            if self.generator.next() % 150 == 0 { return self.pick(["#", "+/#"]) }
            return self.topic(with: ["+"] + others) + self.pick(["", "", "", "/#"])
        }

        mutating func orderedRule() -> OrderedRule {
            OrderedRule(
                allows: self.pick([true, false]),
                appliesToPublish: self.pick([true, true, false]),
                appliesToSubscribe: self.pick([true, true, false]),
                filter: Array(self.filter(with: ["%c"]).utf8),
                isLiteral: self.pick([true, false, false]),
                qos: self.pick([[0, 1, 2], [0, 1, 2], [1], [0]]),
                retain: self.pick([nil, true, false])
            )
        }
    }

    @Test(
        "ACL rules give the same decisions with and without an index, including deny rules, patterns and $ topics",
        arguments: 2...10
    )
    func aclRules(seed: Int) throws {
        var samples = Samples(generator: SplitMix64(seed: UInt64(seed)))
        let lines = (0..<seed * 15).map { _ in
            let permission = samples.pick(["read", "write", "readwrite", "readwrite", "deny"])
            return samples.pick([true, false])
                ? "topic \(permission) \(samples.filter())"
                : "pattern \(permission) \(samples.filter(with: ["%c", "%u"]))"
        }
        let scanned = try ACLFile(lines.joined(separator: "\n")).rules(clientID: "ab", userName: nil, grant: nil)
        var indexed = scanned
        indexed.buildIndex()
        #expect(indexed != scanned)
        for _ in 0..<150 {
            let (topic, filter) = (samples.topic(), samples.pick(["", "", "$share/g/"]) + samples.filter())
            let decisions = Array(topic.utf8).withUnsafeBytes { bytes in
                [indexed, scanned].map { [$0.allowsPublish(to: bytes), $0.allowsReading(bytes)] }
            }
            #expect(decisions[0] == decisions[1], "\(topic)")
            #expect(indexed.coverage(of: Array(filter.utf8)) == scanned.coverage(of: Array(filter.utf8)), "\(filter)")
        }
    }

    @Test(
        "searching an indexed filter list returns every filter that covers or overlaps the queried filter",
        arguments: 1...5
    )
    func candidates(seed: Int) {
        var samples = Samples(generator: SplitMix64(seed: UInt64(seed)))
        // The longest prefix is deeper than the search descends.
        let prefix = String(repeating: "p/", count: [0, 0, 0, 1, 31][seed - 1])
        let filters = (0..<200).map { _ in Array((prefix + samples.filter()).utf8) }
        let list = FilterList(filters)
        for query in ["#", "+/#", "+"] + (0..<40).map({ _ in prefix + samples.filter() }) {
            Array(query.utf8).withUnsafeBytes { bytes in
                for relation in [FilterList.Relation.covering, .overlapping] {
                    var missing = Set(filters)
                    _ = list.search(relation, bytes) { _, filter in
                        missing.remove(Array(filter))
                        return false
                    }
                    let compare = relation == .covering ? FilterRelation.covers : FilterRelation.overlaps
                    #expect(!missing.contains { $0.withUnsafeBytes { compare($0, bytes) } }, "\(relation) \(query)")
                }
            }
        }
    }

    @Test(
        "in a long list of ordered access rules, the first rule that applies determines the decision",
        arguments: 1...5
    )
    func orderedRules(seed: Int) {
        var samples = Samples(generator: SplitMix64(seed: UInt64(seed)))
        let patterns = (0..<80).map { _ in samples.orderedRule() }
        let all = OrderedRules(patterns, clientID: "b", userName: nil)
        let each = patterns.map { OrderedRules([$0], clientID: "b", userName: nil) }
        func first(_ decide: (OrderedRules) -> Bool?) -> Bool? { each.compactMap(decide).first }
        for _ in 0..<40 {
            Array(samples.topic().utf8).withUnsafeBytes { topic in
                let publish = first { $0.allowsPublish(to: topic, qos: .atLeastOnce, retain: false) }
                let reading = first { $0.allowsReading(topic) }
                #expect(all.allowsPublish(to: topic, qos: .atLeastOnce, retain: false) == publish)
                #expect(all.allowsReading(topic) == reading)
            }
            Array(samples.filter().utf8).withUnsafeBytes { filter in
                let subscription = first { $0.allowsSubscription(to: filter, qos: 1) }
                let earlier = each.prefix { $0.allowsSubscription(to: filter, qos: 1) == nil }
                let isHidden = earlier.contains { $0.hides(partOf: filter, qos: 1) }
                #expect(all.allowsSubscription(to: filter, qos: 1) == subscription)
                #expect(all.hides(partOf: filter, qos: 1) == isHidden)
            }
        }
    }

    @Test("an indexed filter list that contains an invalid filter still matches topics against that filter")
    func invalidFilter() {
        let list = FilterList((0..<50).map { Array("a/\($0)".utf8) } + [Array("a/#x".utf8)])
        let isMatch = Array("a/other".utf8).withUnsafeBytes { list.match($0) }
        #expect(isMatch)
    }

    @Test(
        "searching an indexed list of 5,000 topic filters compares at most 16 of them",
        arguments: ["plant/7/tag27", "plant/+/other", "x/#"]
    )
    func comparisons(query: String) {
        let list = FilterList((0..<5_000).map { Array("plant/\($0 % 20)/tag\($0)".utf8) })
        var count = 0
        for relation in [FilterList.Relation.covering, .overlapping] {
            _ = Array(query.utf8).withUnsafeBytes {
                list.search(relation, $0) { _, _ in
                    count += 1
                    return false
                }
            }
        }
        #expect(count <= 16)
    }
}
