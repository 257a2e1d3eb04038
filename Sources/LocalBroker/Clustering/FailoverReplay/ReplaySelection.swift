import DunlinClusterTypes
import Protocol

/// Describes the messages that one `ReplayRound` needs from the snapshot.
package struct ReplayQuery: Sendable {
    var subscriptions: [ReplayRound.Subscription]
    /// Selects only the messages that are delivered at QoS 0.
    var isOnlyAtMostOnce: Bool = false
    /// The time of the query on the broker's clock, and on the wall clock.
    var time: UInt64
    var wallTime: UInt64
    /// Returns the retained value of a topic, or its tombstone.
    var value: @Sendable (_ topic: UnsafeRawBufferPointer) -> RetainedEntry?
}

/// Builds a `ReplayCursor`. Its work is one search for each filter and segment, and then one step for each match.
///
/// A topic's retained value must follow the older messages of its topic, and precede the newer ones.
struct ReplaySelection {
    private struct Position: Comparable {
        var part: Int
        var index: Int

        static func < (left: Position, right: Position) -> Bool { (left.part, left.index) < (right.part, right.index) }
    }

    /// The positions of a topic's selected messages in relation to its retained value.
    private struct Topic {
        let entry: RetainedEntry
        /// When the value was published, on the broker's clock.
        let time: UInt64
        var first: Position
        /// The message that is the value itself.
        var own: Position?
        /// The last retained message that the value has replaced.
        var lastReplaced: Position?
        var lastOlder: Position?
    }

    private let query: ReplayQuery
    private let filters: [(filter: RetainedFilter, qos: UInt8)]
    private let starts: [UInt16: UInt64]
    private let delivered: [UInt64: UInt64]
    private var parts: [ReplayCursor.Part] = []
    /// The topics that have a retained value, by their hashes.
    private var topics: [UInt64: Topic] = [:]

    /// - Parameters:
    ///   - starts: for each source, the time of the first message to select.
    ///   - delivered: for each stream, the sequence number of the last message that the client already has.
    init(_ query: ReplayQuery, starts: [UInt16: UInt64], delivered: [UInt64: UInt64]) {
        (self.query, self.starts, self.delivered) = (query, starts, delivered)
        self.filters = query.subscriptions.map { (RetainedFilter($0.filter), $0.options.qos) }
    }

    /// Selects from the next segment.
    mutating func add(_ segment: ReplaySegment) {
        guard segment.latestTime >= self.starts.values.min() ?? .max else { return }
        var selected = ReplayCursor.Indices()
        for (filter, qos) in self.filters {
            segment.forEachMessage(matching: filter) { index, message in
                let item = segment.items[index]
                guard !selected.contains(index), item.time >= self.starts[item.source] ?? .max,
                    message.id.sequence > self.delivered[message.id.stream] ?? 0,
                    !self.query.isOnlyAtMostOnce || qos == 0 || message.qos == .atMostOnce
                else { return }
                selected.insert(index)
                self.compareWithValue(message, time: item.time, at: Position(part: self.parts.count, index: index))
            }
        }
        if !selected.isEmpty { self.parts.append(ReplayCursor.Part(segment: segment, selected: selected)) }
    }

    /// - Returns: nil if the budget has no room for the cursor.
    mutating func finish(within budget: ReplayBudget) -> ReplayCursor? {
        var placed: [UInt64] = []
        for (hash, topic) in self.topics {
            if let own = topic.own, topic.lastReplaced.map({ $0 < own }) ?? true {
                self.parts[own.part].values.insert(own.index)
            } else if topic.own == nil, topic.time > self.query.time {
                // The value was published after the subscription, so it is delivered as a live message.
                continue
            } else if let older = topic.lastOlder {
                self.parts[older.part].insertions.append((older.index + 1, topic.entry, true))
            } else if !topic.entry.isTombstone {
                self.parts[topic.first.part].insertions.append((topic.first.index, topic.entry, false))
            }
            placed.append(hash)
        }
        for part in self.parts.indices { self.parts[part].insertions.sort { $0.index > $1.index } }
        return ReplayCursor(self.parts, values: ReplayedValues(topicHashes: placed), budget: budget)
    }

    private mutating func compareWithValue(_ message: MessageView, time: UInt64, at position: Position) {
        guard let entry = self.query.value(message.topic) else { return }
        let age = Int64(clamping: self.query.wallTime) - Int64(clamping: entry.stamp.milliseconds)
        var topic =
            self.topics[entry.topicHash]
            ?? Topic(entry: entry, time: self.query.time.shifted(by: -age), first: position)
        let stamp = topic.entry.stamp.rawValue
        let isReplaced = message.stamp != 0 && message.stamp < stamp
        topic.first = min(topic.first, position)
        if message.stamp == stamp { topic.own = max(topic.own ?? position, position) }
        if isReplaced { topic.lastReplaced = max(topic.lastReplaced ?? position, position) }
        if isReplaced || !topic.entry.isTombstone && time < topic.time {
            topic.lastOlder = max(topic.lastOlder ?? position, position)
        }
        self.topics[entry.topicHash] = topic
    }
}
