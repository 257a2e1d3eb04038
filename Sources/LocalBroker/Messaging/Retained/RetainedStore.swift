import Synchronization

/// This node's view of the retained messages of all topics. Nodes that have received the same changes have equal
/// stores.
///
/// One lock makes it thread-safe. Only retained publishes, subscribes and synchronisation take it, each for a bounded
/// time: one to ten microseconds for a change, a quarter of a millisecond for a chunk of 256.
///
/// Each topic keeps the value with the highest stamp. Cleared topics leave a tombstone for a while, so that a node that
/// missed the change cannot bring the value back. `digests` lets two nodes compare their stores with 2 KiB of data.
package final class RetainedStore: Sendable {
    /// A chunk examines at most this many topics for each entry that its limit allows.
    private static let stepsPerEntry = 2

    private let state: Mutex<RetainedState>
    let tombstoneMilliseconds: UInt64

    /// - Parameter notesRemovals: whether to record removed topics. The caller must then call `takeRemovals` regularly.
    package init(limits: RetainedLimits = RetainedLimits(), notesRemovals: Bool = false) {
        self.state = Mutex(RetainedState(limits: limits, notesRemovals: notesRemovals))
        self.tombstoneMilliseconds = limits.tombstoneMilliseconds
    }

    /// How many messages there are, without tombstones.
    package var count: Int { self.state.withLock { $0.count } }

    /// Whether the store has no messages.
    var isEmpty: Bool { self.count == 0 }

    package var tombstoneCount: Int { self.state.withLock { $0.tombstoneCount } }

    /// Topic and record bytes of all entries.
    package var bytes: Int { self.state.withLock { $0.bytes } }

    // MARK: Changing

    /// Changes the limits. Lowering them does not remove any messages.
    func setLimits(_ limits: RetainedLimits) {
        self.state.withLock { state in
            var limits: RetainedLimits = limits
            limits.tombstoneMilliseconds = self.tombstoneMilliseconds
            state.limits = limits
        }
    }

    /// While `keeps` is true, tombstones outlast their lifetime, so that an absent member cannot restore deleted
    /// values.
    func setKeepsTombstones(_ keeps: Bool) {
        self.state.withLock { $0.keepsTombstones = keeps }
    }

    /// Whether, since the last call, a limit has forced out a tombstone that was needed for an absent member.
    func takeHasDroppedTombstones() -> Bool {
        self.state.withLock { exchange(&$0.hasDroppedTombstones, with: false) }
    }

    /// Stores a retained message.
    ///
    /// - Parameters:
    ///   - record: the message record without its expiry. The store keeps a copy and returns it unchanged.
    ///   - expiryMilliseconds: when the message expires, by the broker's clock; `nil` for never. For a tombstone: when
    ///     to forget it, if that is before its normal time.
    ///   - isTombstone: the message has an empty payload. It clears the topic [MQTT-3.3.1-6] and is not kept
    ///     [MQTT-3.3.1-7].
    ///   - room: the largest `RetainedState.footprint` that the memory pool allows.
    ///   - writer: the connection to this node that published the message.
    ///   - expected: if given, the message counts as superseded unless this is still the topic's entry.
    ///   - nowMilliseconds: by the broker's clock.
    @discardableResult
    package func apply(
        topic: UnsafeRawBufferPointer,
        record: UnsafeRawBufferPointer,
        stamp: HybridTimestamp,
        expiryMilliseconds: UInt64?,
        isTombstone: Bool,
        origin: RetainedOrigin,
        room: Int = .max,
        writer: AcceptedConnection? = nil,
        replacing expected: RetainedEntry? = nil,
        nowMilliseconds: UInt64
    ) -> RetainedOutcome {
        let isExpired = !isTombstone && (expiryMilliseconds ?? .max) <= nowMilliseconds
        var end = expiryMilliseconds
        if isExpired {
            end = nowMilliseconds + min(self.tombstoneMilliseconds, RetainedLimits.expiredTombstoneMilliseconds)
        } else if isTombstone {
            end = min(end ?? .max, nowMilliseconds + self.tombstoneMilliseconds)
        }
        let entry = RetainedEntry(
            topic: topic,
            topicHash: StableHash.hash(topic),
            record: record,
            stamp: stamp,
            expiryMilliseconds: end,
            isTombstone: isTombstone || isExpired,
            writer: writer
        )
        return self.state.withLock { (state) -> RetainedOutcome in
            if let expected, state.entry(topic) !== expected { return .superseded }
            let isCorrection: Bool =
                !isTombstone && stamp == expected?.stamp
                && expiryMilliseconds ?? .max < expected?.expiryMilliseconds ?? 0
            return state.apply(
                entry,
                origin: origin,
                room: room,
                isCorrection: isCorrection,
                nowMilliseconds: nowMilliseconds
            )
        }
    }

    /// Whether a client's message of at most this size is for a topic without a value, and would be refused.
    func refusesNewTopic(_ topic: UnsafeRawBufferPointer, bytes: Int, room: Int) -> Bool {
        self.state.withLock {
            $0.refusal(ofNewTopic: bytes, room: room) != nil && $0.entry(topic)?.isTombstone != false
        }
    }

    /// Computes when to forget a tombstone from its stamp alone.
    ///
    /// - Parameters:
    ///   - wallMilliseconds: the wall clock, by which stamps are made.
    ///   - nowMilliseconds: by the broker's clock.
    func tombstoneEnd(of stamp: HybridTimestamp, wallMilliseconds: UInt64, nowMilliseconds: UInt64) -> UInt64 {
        let age = wallMilliseconds - min(wallMilliseconds, stamp.milliseconds)
        return nowMilliseconds + self.tombstoneMilliseconds - min(self.tombstoneMilliseconds, age)
    }

    /// The stamp of the topic's last value, even if it was cleared.
    func stamp(topic: UnsafeRawBufferPointer) -> HybridTimestamp? {
        self.state.withLock { $0.entry(topic)?.stamp }
    }

    /// The topic's message or tombstone.
    func entry(topic: UnsafeRawBufferPointer) -> RetainedEntry? {
        self.state.withLock { $0.entry(topic) }
    }

    /// Removes expired messages and old tombstones. Must be called now and then.
    ///
    /// - Returns: false if the limit was reached, in which case the caller should call this method again.
    @discardableResult
    package func purge(nowMilliseconds: UInt64, limit: Int = 1024) -> Bool {
        self.state.withLock { $0.purge(nowMilliseconds: nowMilliseconds, limit: limit) }
    }

    /// Takes the topics that were removed since the last call.
    func takeRemovals() -> [RetainedRemoval] {
        self.state.withLock { $0.takeRemovals() }
    }

    // MARK: Reading

    /// The message of a topic; nil if there is none or it has expired.
    package func message(topic: UnsafeRawBufferPointer, nowMilliseconds: UInt64) -> RetainedEntry? {
        let entry = self.state.withLock { $0.entry(topic) }
        return entry.flatMap { Self.isVisible($0, nowMilliseconds) ? $0 : nil }
    }

    /// The messages that match a filter, in topic order, a bounded number at a time. Without tombstones and expired
    /// messages.
    ///
    /// - Parameter filter: a valid filter.
    package func matches(
        filter: [UInt8],
        from cursor: RetainedCursor = .start,
        limit: Int,
        nowMilliseconds: UInt64
    ) -> RetainedChunk<RetainedCursor> {
        guard !filter.isEmpty, filter.contains(where: { $0 == 0x23 || $0 == 0x2b }) else {
            let entry = filter.withUnsafeBytes { self.message(topic: $0, nowMilliseconds: nowMilliseconds) }
            return RetainedChunk(entries: entry.map { [$0] } ?? [], next: nil)
        }
        let filter = RetainedFilter(filter)
        let start = cursor == .start ? RetainedCursor(key: filter.firstKey) : cursor
        return self.walk(from: start, limit: limit, signature: filter.signature) { entry in
            let decision = entry.withTopic { filter.evaluate($0) }
            return (decision, decision == .match && Self.isVisible(entry, nowMilliseconds))
        }
    }

    /// All messages in topic order, including those whose topic begins with `$` and therefore does not match `#`.
    func messages(from cursor: RetainedCursor, limit: Int, nowMilliseconds: UInt64) -> RetainedChunk<RetainedCursor> {
        self.walk(from: cursor, limit: limit) { (.match, Self.isVisible($0, nowMilliseconds)) }
    }

    /// All entries, tombstones and expired ones included, in topic order.
    package func entries(
        from cursor: RetainedCursor = .start,
        limit: Int
    ) -> RetainedChunk<RetainedCursor> {
        self.walk(from: cursor, limit: limit) { _ in (.match, true) }
    }

    private static func isVisible(_ entry: RetainedEntry, _ nowMilliseconds: UInt64) -> Bool {
        !entry.isTombstone && !entry.isExpired(nowMilliseconds: nowMilliseconds)
    }

    func withState<Result>(_ body: (borrowing RetainedState) -> Result) -> Result {
        self.state.withLock { body($0) }
    }

    private func walk(
        from cursor: RetainedCursor,
        limit: Int,
        signature: TopicSignature = TopicSignature(),
        _ evaluate: (RetainedEntry) -> (decision: RetainedFilter.Decision, isTaken: Bool)
    ) -> RetainedChunk<RetainedCursor> {
        precondition(limit > 0)
        return self.state.withLock { state in
            var entries: [RetainedEntry] = []
            var steps = limit * Self.stepsPerEntry
            var position = cursor.key.withUnsafeBytes { state.positionByTopic($0) }
            search: while let entry = state.entry(atTopicPosition: position) {
                if entries.count == limit || steps == 0 {
                    return RetainedChunk(entries: entries, next: RetainedCursor(key: entry.topic))
                }
                steps -= 1
                let (decision, isTaken) = evaluate(entry)
                if isTaken {
                    entries.append(entry)
                }
                switch decision {
                case .match:
                    position = state.byTopic.position(after: position)
                case .skip(let key):
                    position = Self.seek(state, from: state.position(after: position, with: signature), to: key)
                case .end:
                    break search
                }
            }
            return RetainedChunk(entries: entries, next: nil, effort: limit - steps / Self.stepsPerEntry)
        }
    }

    /// Finds the first topic at or after a key. The topic at `next` is checked first, because it often qualifies,
    /// whereas a search takes twenty comparisons.
    private static func seek(
        _ state: borrowing RetainedState,
        from next: RetainedIndex.Position,
        to key: [UInt8]
    ) -> RetainedIndex.Position {
        key.withUnsafeBytes { key in
            guard let entry = state.entry(atTopicPosition: next), entry.withTopic({ TopicOrder.precedes($0, key) })
            else {
                return next
            }
            return state.positionByTopic(key)
        }
    }

    // MARK: Synchronising

    /// A digest for each bucket: equal on two nodes if their buckets have the same entries (except by a chance of
    /// 2^-64). Outdated entries are removed first, so that they make no difference.
    package func digests(nowMilliseconds: UInt64) -> [UInt64] {
        self.state.withLock { state in
            _ = state.purge(nowMilliseconds: nowMilliseconds, limit: 4096)
            return state.digests
        }
    }

    /// All entries of a bucket, with tombstones, ordered by topic hash.
    ///
    /// A peer needs only the topic and stamp of a tombstone. A tombstone's record is empty, so the caller must build a
    /// record from the topic and stamp.
    package func entries(
        inBucket bucket: Int,
        from cursor: RetainedBucketCursor = .start,
        limit: Int
    ) -> RetainedChunk<RetainedBucketCursor> {
        precondition(bucket >= 0 && bucket < RetainedState.bucketCount && limit > 0)
        return self.state.withLock { $0.chunk(inBucket: bucket, from: cursor, limit: limit) }
    }
}
