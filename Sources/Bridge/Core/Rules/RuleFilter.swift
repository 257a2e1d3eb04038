import Protocol

/// The topic filter on one side of a rule.
struct RuleFilter: Equatable, Sendable {
    private static let slash: UInt8 = UInt8(ascii: "/")
    private static let plus: UInt8 = UInt8(ascii: "+")
    private static let hash: UInt8 = UInt8(ascii: "#")

    let bytes: [UInt8]
    /// The text before, between and after the wildcards.
    private let literals: [[UInt8]]

    init(_ text: String) {
        self.bytes = Array(text.utf8)
        self.literals = self.bytes.split(omittingEmptySubsequences: false, whereSeparator: Self.isWildcard).map {
            Array($0)
        }
    }

    private init(bytes: [UInt8]) {
        self.init(String(decoding: bytes, as: UTF8.self))
    }

    var text: String { String(decoding: self.bytes, as: UTF8.self) }
    /// The length of the text before the first wildcard.
    var prefixLength: Int { self.literals[0].count }
    /// A topic that matches this filter, and that no other filter is likely to name explicitly.
    var sample: [UInt8] { self.bytes.map { Self.isWildcard($0) ? 1 : $0 } }

    func matches(_ topic: UnsafeRawBufferPointer) -> Bool {
        // `TopicFilter.matches` takes buffers, and keeps no pointer.
        self.bytes.withUnsafeBytes { TopicFilter.matches(filter: $0, topic: topic) }
    }

    func intersection(_ filter: RuleFilter) -> RuleFilter? {
        FilterRelation.intersection(self.bytes, filter.bytes).map(RuleFilter.init(bytes:))
    }

    /// The filter that matches the results of renaming the topics of `filter` from this pattern to `destination`.
    func rename(_ filter: RuleFilter, to destination: RuleFilter) -> RuleFilter? {
        var result: [UInt8] = []
        // The intersection has this pattern's levels, so its wildcards are copied like any other level.
        self.intersection(filter)?.bytes.withUnsafeBytes { destination.expand($0, matching: self, into: &result) }
        return result.isEmpty ? nil : RuleFilter(bytes: result)
    }

    static func isWildcard(_ byte: UInt8) -> Bool { byte == Self.plus || byte == Self.hash }

    /// Appends this pattern with each wildcard replaced by what the same wildcard of `source` matches in `topic`.
    ///
    /// `source` must match `topic` and have the same wildcards. The topic is a buffer so that parts are copied in bulk.
    func expand(_ topic: UnsafeRawBufferPointer, matching source: RuleFilter, into result: inout [UInt8]) {
        let wildcards: Int = self.literals.count - 1
        var offset: Int = 0
        for index in 0..<wildcards {
            offset += source.literals[index].count
            guard offset <= topic.count else {
                // `a/#` also matches `a`, which maps to the parent level of the destination.
                return result.append(contentsOf: self.literals[index].dropLast())
            }
            var end: Int = index == wildcards - 1 && self.bytes.last == Self.hash ? topic.count : offset
            while end < topic.count, topic[end] != Self.slash { end += 1 }
            result.append(contentsOf: self.literals[index])
            result.append(contentsOf: UnsafeRawBufferPointer(rebasing: topic[offset..<end]))
            offset = end
        }
        result.append(contentsOf: self.literals[wildcards])
    }

    /// Whether some topic matches both filters.
    func overlaps(_ filter: RuleFilter) -> Bool {
        FilterRelation.intersection(self.bytes, filter.bytes) != nil
    }
}
