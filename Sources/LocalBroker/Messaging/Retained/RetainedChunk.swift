/// Where an iteration in topic order continues. It names a topic rather than a position, so it stays valid across
/// changes.
package struct RetainedCursor: Sendable, Equatable {
    /// The first key that has not been looked at.
    package var key: [UInt8]

    package init(key: [UInt8]) {
        self.key = key
    }

    package static let start = RetainedCursor(key: [])
}

/// Where an iteration through a digest bucket continues.
package struct RetainedBucketCursor: Sendable, Equatable {
    var topicHash: UInt64
    var topic: [UInt8]

    package static let start = RetainedBucketCursor(topicHash: 0, topic: [])
}

/// A bounded part of an iteration.
///
/// A topic that is in the store during the whole iteration is delivered exactly once, with its value at the time of its
/// chunk. A topic that is added or removed meanwhile is delivered at most once.
package struct RetainedChunk<Cursor: Sendable>: Sendable {
    package var entries: [RetainedEntry]
    /// `nil` at the end. A chunk may be empty without being the last, because the work per chunk is also bounded.
    package var next: Cursor?
    /// The work of a search in topic order, as the number of entries that it would have been allowed to return.
    var effort: Int = 0
}

extension RetainedChunk<RetainedCursor> {
    /// Joins this chunk with the corresponding chunk of another store. The two stores must have no topic in common. If
    /// one chunk ends earlier, the other's topics beyond that point are left for the next chunk.
    func joined(with other: Self) -> Self {
        let entries = self.entries + other.entries
        guard let end = [self.next, other.next].compactMap({ $0?.key }).min(by: TopicOrder.precedes) else {
            return Self(entries: entries, next: nil)
        }
        let reached = end.withUnsafeBytes { end in
            entries.filter { $0.withTopic { TopicOrder.precedes($0, end) } }
        }
        return Self(entries: reached, next: RetainedCursor(key: end))
    }
}
