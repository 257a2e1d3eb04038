import Protocol
import Testing

@Suite("Topic names and filters")
struct TopicTests {
    @Test(
        "a topic name may contain empty levels, spaces and any Unicode text",
        arguments: ["a", "/", "//", "/a", "a/", " ", "a b/c", "$SYS/x", "\u{FEFF}", "\u{1F986}/x"]
    )
    func names(_ name: String) {
        #expect(TopicName.isValid(name))
    }

    @Test(
        "a topic name that is empty or contains a wildcard or NUL is refused",
        arguments: [
            "", "+", "#", "a/+", "a/#", "a+b", "12345678#", "1234567#", "12345678\u{E4}#", "a\0", "12345678\0",
        ]
    )
    func badNames(_ name: String) {
        #expect(!TopicName.isValid(name))
    }

    @Test("a topic name or filter of 65,535 bytes is valid, and a longer one is not")
    func longest() {
        #expect(TopicName.isValid(String(repeating: "a", count: 65_535)))
        #expect(!TopicName.isValid(String(repeating: "a", count: 65_536)))
        #expect(TopicFilter.isValid(String(repeating: "a", count: 65_535)))
        #expect(!TopicFilter.isValid(String(repeating: "a", count: 65_536)))
    }

    @Test("a topic name or filter with more levels than the limit is invalid")
    func levels() {
        #expect(TopicName.isValid("a/b/c", levelsMax: 3))
        #expect(!TopicName.isValid("a/b/c/", levelsMax: 3))
        #expect(TopicFilter.isValid("+/b/#", levelsMax: 3))
        #expect(!TopicFilter.isValid("a//b/#", levelsMax: 3))
        #expect(TopicFilter.isValid("$share/g/a/b/c", levelsMax: 3))
    }

    @Test(
        "a topic filter is valid if each of its wildcards occupies a whole level",
        arguments: [
            "#", "+", "/", "/+", "+/+", "a/#", "/#", "+/a/#", "a/+/b", "$SYS/#", "$share", "$shared/#", "a//#",
        ]
    )
    func wildcards(_ filter: String) {
        #expect(TopicFilter.isValid(filter))
    }

    @Test(
        "a topic filter that is empty or contains NUL or a misplaced wildcard is invalid",
        arguments: ["", "a#", "#a", "a/#/b", "#/", "##", "a+", "+a", "a/b+", "a/+b/c", "++", "a\0b", "+#", "#+"]
    )
    func badWildcards(_ filter: String) {
        #expect(!TopicFilter.isValid(filter))
    }

    @Test(
        "a shared subscription with a group and a filter is valid",
        arguments: ["$share/g/a", "$share/g/#", "$share/g//", "$share/a b/+/c", "$share/g/$share/x"]
    )
    func shares(_ filter: String) {
        #expect(TopicFilter.isValid(filter))
    }

    @Test(
        "a shared subscription is invalid if its group or filter is missing or malformed",
        arguments: ["$share/", "$share//a", "$share/g", "$share/g/", "$share/+/a", "$share/g#/a", "$share/g/a#"]
    )
    func badShares(_ filter: String) {
        #expect(!TopicFilter.isValid(filter))
    }

    @Test("a shared subscription is parsed into its group and filter")
    func shareParts() throws {
        let input = Array("xx$share/group/a/+yy".utf8)
        let range = 2..<input.count - 2
        let isShared = SharedSubscription.hasPrefix(input.span.bytes, range)
        #expect(isShared)
        let parts = try SharedSubscription.parse(input.span.bytes, range)
        #expect(input[parts.group] == ArraySlice("group".utf8))
        #expect(input[parts.filter] == ArraySlice("a/+".utf8))
    }

    @Test(
        "a topic filter matches the topics that section 4.7 of the MQTT specification requires it to match",
        arguments: [
            ("a", "a"), ("a/b", "a/b"), ("#", "a"), ("#", "a/b/c"), ("#", "/"), ("+", "a"), ("+/+", "/x"), ("/+", "/x"),
            ("sport/tennis/player1/#", "sport/tennis/player1"),
            ("sport/tennis/player1/#", "sport/tennis/player1/ranking"),
            ("sport/tennis/player1/#", "sport/tennis/player1/score/wimbledon"), ("sport/#", "sport"),
            ("sport/+", "sport/"),
            ("+/monitor/Clients", "x/monitor/Clients"), ("$SYS/#", "$SYS/a"),
            ("$SYS/monitor/+", "$SYS/monitor/Clients"),
            ("+/#", "a"), ("a/+/#", "a/b"), ("a/+/c", "a//c"), ("a//#", "a/"), ("+/+/#", "a/b"), ("a/#", "a/"),
            ("+/$x", "a/$x"), ("/#", "/"),
        ]
    )
    func matching(_ filter: String, _ topic: String) {
        #expect(TopicFilter.matches(filter: filter, topic: topic))
    }

    @Test(
        "topic filters do not match the topics that section 4.7 of the MQTT specification excludes",
        arguments: [
            ("a", "b"), ("a", "A"), ("a", "a/"), ("a/", "a"), ("/a", "a"), ("+", "/x"), ("sport/+", "sport"),
            ("sport/tennis/+", "sport/tennis/player1/ranking"), ("#", "$SYS/a"),
            ("+/monitor/Clients", "$SYS/monitor/Clients"),
            ("+", "$x"), ("a/b", "a"), ("a", "a/b"), ("ab", "a"), ("a", "ab"), ("a/+", "a/b/c"), ("a/b/#", "a"),
            ("a/+/c", "a/b/d"), ("/#", "a"), ("\u{E9}", "e\u{301}"), ("+/+", "a"), ("a//#", "a"),
        ]
    )
    func notMatching(_ filter: String, _ topic: String) {
        #expect(!TopicFilter.matches(filter: filter, topic: topic))
    }

    @Test("topic filter matching agrees with a reference implementation that compares level by level")
    func comparison() {
        let levels = ["", "a", "b", "$c"]
        let patterns = ["", "a", "b", "$c", "+"]
        func paths(_ levels: [String], _ depth: Int) -> [[String]] {
            depth == 0 ? [[]] : paths(levels, depth - 1).flatMap { path in levels.map { path + [$0] } }
        }
        let topics = (1...3).flatMap { paths(levels, $0) }.filter { $0 != [""] }
        let plain = (1...3).flatMap { paths(patterns, $0) }.filter { $0 != [""] }
        let filters = plain + [["#"]] + (1...2).flatMap { paths(patterns, $0) }.map { $0 + ["#"] }
        for filter in filters {
            for topic in topics {
                let expected = Self.reference(filter, topic)
                let actual = TopicFilter.matches(
                    filter: filter.joined(separator: "/"),
                    topic: topic.joined(separator: "/")
                )
                if actual != expected { Issue.record("\(filter) and \(topic)") }
            }
        }
    }

    /// A direct implementation of section 4.7.
    private static func reference(_ filter: [String], _ topic: [String]) -> Bool {
        if topic[0].hasPrefix("$") && (filter[0] == "+" || filter[0] == "#") { return false }
        let isOpen = filter.last == "#"
        let fixed = isOpen ? Array(filter.dropLast()) : filter
        if isOpen ? topic.count < fixed.count : topic.count != fixed.count { return false }
        return zip(fixed, topic).allSatisfy { $0 == "+" || $0 == $1 }
    }
}
