/// A level of the topics that have retained messages.
package struct RetainedLevel: Sendable, Equatable {
    package var name: [UInt8]
    /// The topic that ends here has a message.
    package var hasMessage: Bool
    /// Whether there are topics below this level.
    package var hasLevels: Bool
}

extension RetainedStore {
    /// The maximum number of topics examined per call. One search finds the next level, but cleared topics must be
    /// skipped one by one.
    private static let levelSteps = 4096

    /// The levels directly below a topic, in order, a bounded number at a time. Levels with no message at or below them
    /// are omitted.
    ///
    /// - Parameters:
    ///   - parent: nil for the first levels of all topics.
    ///   - cursor: `next` from the previous call.
    package func levels(
        below parent: [UInt8]?,
        from cursor: RetainedCursor = .start,
        limit: Int,
        nowMilliseconds: UInt64
    ) -> (levels: [RetainedLevel], next: RetainedCursor?) {
        var base: [UInt8] = parent ?? []
        if parent != nil { base.append(UInt8(ascii: "/")) }
        return self.withState { state in
            var levels: [RetainedLevel] = []
            var steps = Self.levelSteps
            var key = cursor == .start ? base : cursor.key
            while true {
                var position = key.withUnsafeBytes { state.positionByTopic($0) }
                guard let name = Self.level(behind: base, state.entry(atTopicPosition: position)) else {
                    return (levels, nil)
                }
                guard levels.count < limit, steps > 0 else { return (levels, RetainedCursor(key: key)) }
                var level = RetainedLevel(name: name, hasMessage: false, hasLevels: false)
                // The topic itself comes first, then those below.
                while steps > 0, !level.hasLevels, let entry = state.entry(atTopicPosition: position),
                    Self.level(behind: base, entry) == name
                {
                    steps -= 1
                    if !entry.isTombstone, !entry.isExpired(nowMilliseconds: nowMilliseconds) {
                        let isTopic = entry.withTopic { $0.count == base.count + name.count }
                        if isTopic { level.hasMessage = true } else { level.hasLevels = true }
                    }
                    position = state.byTopic.position(after: position)
                }
                // The step limit ran out among cleared topics, so there may still be messages below.
                if steps == 0, Self.level(behind: base, state.entry(atTopicPosition: position)) == name {
                    level.hasLevels = true
                }
                if level.hasMessage || level.hasLevels { levels.append(level) }
                key = base + name + [TopicOrder.afterSubtree]
            }
        }
    }

    /// The level that follows `base` in an entry's topic; nil if the topic does not begin with `base`.
    private static func level(behind base: [UInt8], _ entry: RetainedEntry?) -> [UInt8]? {
        entry?.withTopic { topic in
            guard topic.starts(with: base) else { return nil }
            return Array(topic.dropFirst(base.count).prefix { $0 != 0x2f })
        }
    }
}
