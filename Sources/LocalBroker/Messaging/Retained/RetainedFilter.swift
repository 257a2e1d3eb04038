/// Matches a topic filter against topics in sorted order. For a topic that does not match, it gives the earliest key at
/// which the next match can be.
///
/// Each subtree without a match is skipped with one search. The time for a walk therefore depends on the part of the
/// topic tree that the filter can reach, not on the size of the store.
struct RetainedFilter {
    enum Decision: Equatable {
        case match
        /// No topic from here up to this key matches.
        case skip(to: [UInt8])
        /// No topic from here on matches.
        case end
    }

    private enum Level {
        case literal(Range<Int>)
        case singleLevel
        case multiLevel

        var isLiteral: Bool {
            if case .literal = self {
                return true
            }
            return false
        }
    }

    private let bytes: [UInt8]
    private let levels: [Level]
    /// The signature of the literal levels.
    private(set) var signature: TopicSignature = TopicSignature()

    /// Precondition: the filter is valid.
    init(_ filter: [UInt8]) {
        self.bytes = filter
        var levels: [Level] = []
        var start = 0
        while start <= filter.count {
            let end = filter[start...].firstIndex(of: 0x2f) ?? filter.count
            switch (end - start, filter[start..<end].first) {
            case (1, 0x2b): levels.append(.singleLevel)
            case (1, 0x23): levels.append(.multiLevel)
            default: levels.append(.literal(start..<end))
            }
            start = end + 1
        }
        self.levels = levels
        for case (let position, .literal(let range)) in levels.enumerated() {
            filter.withUnsafeBytes { self.signature.insert(UnsafeRawBufferPointer(rebasing: $0[range]), at: position) }
        }
    }

    /// The key at which a walk begins: the filter's levels before its first wildcard. No earlier topic can match.
    var firstKey: [UInt8] {
        var end = 0
        for case .literal(let range) in self.levels.prefix(while: \.isLiteral) {
            end = range.upperBound
        }
        return [UInt8](self.bytes[..<end])
    }

    private var beginsWithWildcard: Bool { !self.levels[0].isLiteral }

    /// Checks a topic. All topics before it must have been checked.
    func evaluate(_ topic: UnsafeRawBufferPointer) -> Decision {
        if self.beginsWithWildcard, topic.first == 0x24 {
            // Skip all topics that begin with "$". [MQTT-4.7.2-1]
            return .skip(to: [0x25])
        }
        var start = 0
        // The end offset of the last topic level that a `+` matched. If nothing below that level can match any more,
        // the walk continues with the level's next sibling.
        var free: Int?
        for level in self.levels {
            if case .multiLevel = level {
                return .match
            }
            guard start <= topic.count else {
                // The filter has more levels than the topic.
                return .skip(to: [UInt8](topic) + [0x2f] + self.literal(level))
            }
            let end = topic[start...].firstIndex(of: 0x2f) ?? topic.count
            if case .literal(let range) = level {
                let found = UnsafeRawBufferPointer(rebasing: topic[start..<end])
                let order = self.compare(found, range)
                if order < 0 {
                    return .skip(to: [UInt8](topic[..<start]) + self.bytes[range])
                }
                if order > 0 {
                    return self.pass(topic, free)
                }
            } else {
                free = end
            }
            start = end + 1
        }
        return start > topic.count ? .match : self.pass(topic, free)
    }

    private func pass(_ topic: UnsafeRawBufferPointer, _ free: Int?) -> Decision {
        guard let free else {
            return .end
        }
        return .skip(to: [UInt8](topic[..<free]) + [TopicOrder.afterSubtree])
    }

    private func literal(_ level: Level) -> [UInt8] {
        if case .literal(let range) = level {
            return [UInt8](self.bytes[range])
        }
        return []
    }

    /// Returns a negative number if `found` sorts before the literal level, zero if they are equal, and a positive
    /// number otherwise.
    private func compare(_ found: UnsafeRawBufferPointer, _ range: Range<Int>) -> Int {
        self.bytes.withUnsafeBytes { bytes in
            let wanted = UnsafeRawBufferPointer(rebasing: bytes[range])
            if TopicOrder.precedes(found, wanted) {
                return -1
            }
            return TopicOrder.precedes(wanted, found) ? 1 : 0
        }
    }
}
