import Protocol

/// What one client may publish and subscribe to: the rules that concern it, compiled with its names when it connects.
/// `ACLFile` says which rule wins.
struct TopicRules: Sendable, Equatable {
    /// Filters in one array, so that a search needs no reference counting.
    struct Filters: Sendable, Equatable {
        private var bytes: [UInt8] = []
        private var ends: [Int] = []

        var isEmpty: Bool { self.ends.isEmpty }

        mutating func append(_ filter: [UInt8]) {
            self.bytes += filter
            self.ends.append(self.bytes.count)
        }

        /// Whether one of them matches a topic. Needs no allocation.
        func match(_ topic: UnsafeRawBufferPointer) -> Bool {
            self.contains { TopicFilter.matches(filter: $0, topic: topic) }
        }

        /// Whether a predicate holds for one of them. Needs no allocation.
        @inline(__always)
        func contains(where predicate: (UnsafeRawBufferPointer) -> Bool) -> Bool {
            self.bytes.withUnsafeBytes { bytes in
                var start = 0
                for end in self.ends {
                    if predicate(UnsafeRawBufferPointer(rebasing: bytes[start..<end])) { return true }
                    start = end
                }
                return false
            }
        }
    }

    var publish = Filters()
    var subscribe = Filters()
    var denied = Filters()

    /// Whether a message may be published to a topic.
    func allowsPublish(to topic: UnsafeRawBufferPointer) -> Bool {
        self.publish.match(topic) && !self.denied.match(topic)
    }

    /// Whether the client may get a message to a topic.
    func allowsReading(_ topic: UnsafeRawBufferPointer) -> Bool {
        self.subscribe.match(topic) && !self.denied.match(topic)
    }

    /// How much of what a subscription asks for the client may read.
    enum Coverage {
        case whole
        /// The subscription is granted, and each message is judged.
        case part
        /// The subscription is refused.
        case nothing
    }

    /// A shared subscription must be covered whole: what a member may not read would be lost to its group.
    func coverage(of filter: [UInt8]) -> Coverage {
        let part = Self.matchingPart(of: filter)
        return part.withUnsafeBytes { asked in
            if self.subscribe.contains(where: { FilterRelation.covers($0, asked) }),
                !self.denied.contains(where: { FilterRelation.overlaps($0, asked) })
            {
                return .whole
            }
            guard part.count == filter.count, self.subscribe.contains(where: { FilterRelation.overlaps($0, asked) }),
                !self.denied.contains(where: { FilterRelation.covers($0, asked) })
            else { return .nothing }
            return .part
        }
    }

    /// The part of a subscription's filter that is matched with topics: without `$share/<group>/`.
    static func matchingPart(of filter: [UInt8]) -> ArraySlice<UInt8> {
        guard filter.starts(with: "$share/".utf8),
            let slash = filter[7...].firstIndex(of: UInt8(ascii: "/"))
        else { return filter[...] }
        return filter[(slash + 1)...]
    }
}

/// A filter that may contain `%c` and `%u`.
enum TopicPattern {
    /// Whether the filter is valid with ordinary names in it.
    static func isValid(_ pattern: [UInt8]) -> Bool {
        guard !pattern.starts(with: "$share/".utf8) else { return false }
        guard let filter = Self.filter(pattern, clientID: [0x78], userName: [0x78], isDeny: false) else { return false }
        return filter.withUnsafeBytes { TopicFilter.isValid($0) }
    }

    /// Inserts a client's names.
    ///
    /// A name may be missing, or reach beyond its level: with `+`, `#` or `/` in it, or with `$` at the filter's
    /// beginning. Then a rule that allows applies to nothing, and one that denies to every name in that level.
    ///
    /// - Returns: nil if the rule applies to nothing.
    static func filter(_ pattern: [UInt8], clientID: [UInt8], userName: [UInt8]?, isDeny: Bool) -> [UInt8]? {
        guard pattern.contains(UInt8(ascii: "%")) else { return pattern }
        var result: [UInt8] = []
        for (index, level) in FilterRelation.levels(pattern).enumerated() {
            if index > 0 { result.append(UInt8(ascii: "/")) }
            if let text = Self.level(level, clientID, userName, isFirst: index == 0 && !isDeny) {
                result += text
            } else if isDeny {
                result.append(UInt8(ascii: "+"))
            } else {
                return nil
            }
        }
        return result.withUnsafeBytes({ TopicFilter.isValid($0) }) ? result : nil
    }

    private static func level(
        _ level: FilterRelation.Level,
        _ clientID: [UInt8],
        _ userName: [UInt8]?,
        isFirst: Bool
    ) -> [UInt8]? {
        var result: [UInt8] = []
        var index = level.startIndex
        while index < level.endIndex {
            let next = index + 1 < level.endIndex ? level[index + 1] : 0
            guard level[index] == UInt8(ascii: "%"), next == UInt8(ascii: "c") || next == UInt8(ascii: "u") else {
                result.append(level[index])
                index += 1
                continue
            }
            guard let name = next == UInt8(ascii: "c") ? clientID : userName, !name.isEmpty,
                !name.contains(where: Self.reaches)
            else { return nil }
            if isFirst, result.isEmpty, name.first == UInt8(ascii: "$") { return nil }
            result += name
            index += 2
        }
        return result
    }

    private static func reaches(_ byte: UInt8) -> Bool {
        byte == UInt8(ascii: "+") || byte == UInt8(ascii: "#") || byte == UInt8(ascii: "/")
    }
}

extension TopicRules {
    /// Whether a rule may have this filter: a valid one, without `$share`.
    static func isPlainFilter(_ filter: [UInt8]) -> Bool {
        !filter.starts(with: "$share/".utf8) && filter.withUnsafeBytes { TopicFilter.isValid($0) }
    }
}
