package import Protocol

/// A retained message and its publication time, in milliseconds since the Unix epoch.
package struct RetainedItem: Equatable, Sendable {
    package var message: Message
    package var time: UInt64

    package init(message: Message, time: UInt64) {
        self.message = message
        self.time = time
    }
}

extension Broker {
    /// Returns one page of retained messages, in topic order.
    ///
    /// - Parameters:
    ///   - filter: a valid topic filter; nil for all stored messages, even if their topic begins with `$`.
    ///   - cursor: `next` of the previous page.
    ///   - bytesMax: the page ends with the message that reaches this size.
    ///   - isWanted: selects among the matching topics.
    package func retainedPage(
        matching filter: String?,
        from cursor: RetainedCursor = .start,
        limit: Int,
        bytesMax: Int = .max,
        where isWanted: @Sendable (UnsafeRawBufferPointer) -> Bool = { _ in true }
    ) async -> (items: [RetainedItem], next: RetainedCursor?) {
        var items: [RetainedItem] = []
        var bytes: Int = 0
        var next: RetainedCursor? = cursor
        while let from = next, items.count < limit, bytes < bytesMax, !Task.isCancelled {
            // The size of a message is not known before it is read.
            let count = bytesMax == .max ? limit - items.count : 1
            let now = self.shared.nowMilliseconds
            let part =
                if let filter {
                    self.shared.retainedMessages(
                        filter: Array(filter.utf8),
                        from: from,
                        limit: count,
                        nowMilliseconds: now
                    )
                } else {
                    self.shared.retained.messages(from: from, limit: count, nowMilliseconds: now)
                }
            let entries = part.entries.filter { entry in entry.withTopic { isWanted($0) } }
            bytes += entries.reduce(0) { $0 + $1.withRecord { $0.count } }
            items += entries.compactMap { entry in
                Message(entry, nowMilliseconds: self.shared.nowMilliseconds).map {
                    RetainedItem(message: $0, time: entry.publicationTime)
                }
            }
            next = part.next
            if bytesMax == .max || items.count % 256 == 0 { await Task.yield() }
        }
        return (items, next)
    }

    /// The retained message of a topic, with its time.
    package func retainedItem(_ topic: String) -> RetainedItem? {
        let now: UInt64 = self.shared.nowMilliseconds
        // The pointer is used only for the lookup.
        let entry = Array(topic.utf8).withUnsafeBytes { self.shared.retained.message(topic: $0, nowMilliseconds: now) }
        guard let entry, let message: Message = Message(entry, nowMilliseconds: now) else { return nil }
        return RetainedItem(message: message, time: entry.publicationTime)
    }

    /// Returns the topic levels directly below `parent` that lead to retained messages.
    ///
    /// - Parameter parent: nil for the top levels, which exclude this node's statistics.
    package func retainedLevels(
        below parent: String?,
        from cursor: RetainedCursor = .start,
        limit: Int
    ) -> (levels: [RetainedLevel], next: RetainedCursor?) {
        let parent = parent.map { Array($0.utf8) }
        let isStatus = parent.map { SystemTopics.isPrefix(of: $0 + [0x2f]) } ?? false
        let store = isStatus ? self.shared.systemRetained : self.shared.retained
        return store.levels(
            below: parent,
            from: cursor,
            limit: limit,
            nowMilliseconds: self.shared.nowMilliseconds
        )
    }
}
