import HeapModule

/// A topic that was removed completely because its tombstone expired.
struct RetainedRemoval: Sendable, Equatable {
    var topic: [UInt8]
    var stamp: HybridTimestamp
}

/// The part of the retained store that its lock guards.
///
/// A topic keeps its slot from its first entry to its last. Two ordered indexes contain the slots: by topic, for
/// matching and iteration, and by topic hash, for lookup and for the digest buckets (the hash's top byte is the
/// bucket). So a new value of a known topic costs one search by hash.
struct RetainedState {
    static let bucketCount = 256
    private static let purgedPerChange = 8
    /// The memory that an entry uses in addition to its topic and record.
    private static let overheadBytes: Int = 150
    /// A smaller message counts as this size, so that a short value can be replaced by another however full the pool is.
    private static let countedBytesMin: Int = 256

    var limits: RetainedLimits
    private var slots: [RetainedEntry?] = []
    private var signatures: [TopicSignature] = []
    private var freeSlots: [UInt32] = []
    private(set) var byTopic = RetainedIndex()
    private var byHash = RetainedHashIndex()
    /// The deadlines at which messages expire.
    private var expiries: Heap<RetainedDeadline> = Heap()
    /// The deadlines at which tombstones reach the end of their lifetime.
    private var tombstones: Heap<RetainedDeadline> = Heap()
    /// Dormant tombstones, which are kept beyond their lifetime.
    private var dormant: Heap<RetainedDeadline> = Heap()
    private var dormantCount: Int = 0
    private var tombstoneFootprint: Int = 0
    /// Whether tombstones become dormant instead of being removed.
    var keepsTombstones: Bool = false
    /// A limit has removed a tombstone that should have been kept.
    var hasDroppedTombstones: Bool = false
    private(set) var digests = [UInt64](repeating: 0, count: RetainedState.bucketCount)
    /// How many messages there are, without tombstones.
    private(set) var count = 0
    private(set) var tombstoneCount = 0
    private(set) var bytes = 0
    /// The topic and record bytes of the messages, without tombstones.
    private(set) var messageBytes: Int = 0
    /// The memory that the messages take from the pool of `MemoryBudget`.
    private(set) var footprint: Int = 0
    private var expiringCount = 0
    /// The topics that were removed completely, each with its last stamp; nil if removals are not recorded.
    private var removals: [RetainedRemoval]?

    init(limits: RetainedLimits, notesRemovals: Bool) {
        self.limits = limits
        self.removals = notesRemovals ? [] : nil
    }

    mutating func takeRemovals() -> [RetainedRemoval] {
        guard let removals = self.removals else { return [] }
        self.removals = []
        return removals
    }

    // MARK: Lookup

    func entry(atTopicPosition position: RetainedIndex.Position) -> RetainedEntry? {
        self.byTopic[position].map { self.occupant($0) }
    }

    func positionByTopic(_ key: UnsafeRawBufferPointer) -> RetainedIndex.Position {
        self.byTopic.lowerBound { self.precedes($0, key) }
    }

    /// The position after this one, or a later one if the topics in between lack the signature.
    func position(after position: RetainedIndex.Position, with signature: TopicSignature) -> RetainedIndex.Position {
        // The pointer does not leave the closure. It saves reference counting for each topic.
        self.signatures.withUnsafeBufferPointer { signatures in
            self.byTopic.position(from: self.byTopic.position(after: position)) {
                signatures[Int($0)].contains(signature)
            }
        }
    }

    func entry(_ topic: UnsafeRawBufferPointer) -> RetainedEntry? {
        let hash = StableHash.hash(topic)
        return self.slot(at: self.positionByHash(hash, topic), of: topic, hash: hash).map { self.occupant($0) }
    }

    private func positionByHash(_ hash: UInt64, _ key: UnsafeRawBufferPointer) -> RetainedHashIndex.Position {
        self.byHash.lowerBound(hash) { self.precedes($0, key) }
    }

    private func slot(
        at position: RetainedHashIndex.Position,
        of topic: UnsafeRawBufferPointer,
        hash: UInt64
    ) -> UInt32? {
        guard let found = self.byHash[position], found.hash == hash,
            self.occupant(found.slot).withTopic({ $0.elementsEqual(topic) })
        else {
            return nil
        }
        return found.slot
    }

    private func occupant(_ slot: UInt32) -> RetainedEntry {
        guard let entry = self.slots[Int(slot)] else {
            preconditionFailure("An index names the free slot \(slot)")
        }
        return entry
    }

    private func precedes(_ slot: UInt32, _ key: UnsafeRawBufferPointer) -> Bool {
        self.occupant(slot).withTopic { TopicOrder.precedes($0, key) }
    }

    // MARK: Change

    /// Replaces the topic's current entry if the new entry wins. The later stamp wins. With equal stamps a tombstone
    /// wins, and otherwise the record that is greater byte by byte. All nodes therefore choose the same value, in
    /// whatever order the entries arrive.
    ///
    /// A tombstone with a message's own stamp says that the message has expired elsewhere. It counts only if the
    /// message has expired here too, because the other node's clock may be wrong.
    ///
    /// - Parameter isCorrection: whether the new entry is the current one with an earlier expiry.
    mutating func apply(
        _ new: RetainedEntry,
        origin: RetainedOrigin,
        room: Int = .max,
        isCorrection: Bool = false,
        nowMilliseconds: UInt64
    ) -> RetainedOutcome {
        // Each change purges several entries, so outdated entries are removed faster than they can accumulate.
        _ = self.purge(nowMilliseconds: nowMilliseconds, limit: Self.purgedPerChange)
        while self.dormantCount > 0, !new.isTombstone, self.bytes + new.bytes > self.limits.bytesMax {
            self.hasDroppedTombstones = self.keepsTombstones
            self.removeOldestDormant()
        }
        var new: RetainedEntry = new
        if new.isTombstone, new.isExpired(nowMilliseconds: nowMilliseconds) { new = self.makeDormant(new) ?? new }
        let position = new.withTopic { self.positionByHash(new.topicHash, $0) }
        let slot = new.withTopic { self.slot(at: position, of: $0, hash: new.topicHash) }
        let old = slot.map { self.occupant($0) }
        if let old, !isCorrection, !Self.wins(new, over: old) || Self.isPremature(new, old, nowMilliseconds) {
            return .superseded
        }
        if new.isTombstone, !new.isDormant, new.isExpired(nowMilliseconds: nowMilliseconds) {
            // Treat the expired tombstone as if it had arrived in time and had been purged since.
            if let slot {
                self.remove(slot)
                return .stored
            }
            return .superseded
        }
        if origin == .client, let refusal = self.refusal(of: new, replacing: old, room: room) {
            return refusal
        }
        if let slot {
            self.replace(slot, with: new)
        } else {
            self.insert(new, at: position)
        }
        return .stored
    }

    private static func wins(_ new: RetainedEntry, over old: RetainedEntry) -> Bool {
        if new.stamp != old.stamp {
            return new.stamp > old.stamp
        }
        if new.isTombstone || old.isTombstone {
            return !old.isTombstone || old.isDormant && new.isTombstone && !new.isDormant
        }
        return new.withComparedRecord { newRecord in
            old.withComparedRecord { oldRecord in oldRecord.lexicographicallyPrecedes(newRecord) }
        }
    }

    private static func isPremature(_ new: RetainedEntry, _ old: RetainedEntry, _ nowMilliseconds: UInt64) -> Bool {
        new.isTombstone && !old.isTombstone && new.stamp == old.stamp && old.expiryMilliseconds != nil
            && !old.isExpired(nowMilliseconds: nowMilliseconds)
    }

    private static func footprint(ofMessage bytes: Int) -> Int { max(bytes, Self.countedBytesMin) + Self.overheadBytes }

    func refusal(ofNewTopic bytes: Int, room: Int) -> RetainedOutcome? {
        guard self.count < self.limits.countMax else { return .countLimit }
        let fits: Bool =
            self.messageBytes + bytes <= self.limits.bytesMax
            && self.footprint + Self.footprint(ofMessage: bytes) <= room
        return fits ? nil : .bytesLimit
    }

    /// The values of existing topics vary in size. Together they may therefore exceed the room by a sixteenth.
    private func refusal(of new: RetainedEntry, replacing old: RetainedEntry?, room: Int) -> RetainedOutcome? {
        // A tombstone never needs more memory than the message that it replaces, and has a limit of its own.
        guard !new.isTombstone else { return nil }
        guard let old, !old.isTombstone else { return self.refusal(ofNewTopic: new.bytes, room: room) }
        if new.bytes > old.bytes, self.messageBytes + new.bytes - old.bytes > self.limits.bytesMax {
            return .bytesLimit
        }
        let growth: Int = Self.footprint(ofMessage: new.bytes) - Self.footprint(ofMessage: old.bytes)
        return growth > 0 && self.footprint + growth - room > room / 16 ? .bytesLimit : nil
    }

    private mutating func insert(_ new: RetainedEntry, at position: RetainedHashIndex.Position) {
        let slot: UInt32
        if let free = self.freeSlots.popLast() {
            slot = free
            self.slots[Int(slot)] = new
        } else {
            slot = UInt32(self.slots.count)
            self.slots.append(new)
            self.signatures.append(TopicSignature())
        }
        self.signatures[Int(slot)] = new.withTopic { TopicSignature($0) }
        self.byTopic.insert(slot, at: new.withTopic { self.positionByTopic($0) })
        self.byHash.insert(new.topicHash, slot, at: position)
        self.account(new, by: 1)
        self.noteDeadline(slot, new)
    }

    private mutating func replace(_ slot: UInt32, with new: RetainedEntry) {
        self.account(self.occupant(slot), by: -1)
        self.slots[Int(slot)] = new
        self.account(new, by: 1)
        self.noteDeadline(slot, new)
    }

    private mutating func remove(_ slot: UInt32) {
        let entry = self.occupant(slot)
        entry.withTopic { topic in
            self.byHash.remove(at: self.positionByHash(entry.topicHash, topic))
            self.byTopic.remove(at: self.positionByTopic(topic))
        }
        self.slots[Int(slot)] = nil
        self.freeSlots.append(slot)
        self.removals?.append(RetainedRemoval(topic: entry.topic, stamp: entry.stamp))
        self.account(entry, by: -1)
    }

    private mutating func account(_ entry: RetainedEntry, by sign: Int) {
        self.digests[entry.bucket] ^= entry.digest
        self.bytes += sign * entry.bytes
        if entry.isDormant {
            self.dormantCount += sign
        } else if entry.isTombstone {
            self.tombstoneCount += sign
            self.tombstoneFootprint += sign * (entry.bytes + Self.overheadBytes)
        } else {
            self.count += sign
            self.messageBytes += sign * entry.bytes
            self.footprint += sign * Self.footprint(ofMessage: entry.bytes)
            self.expiringCount += entry.expiryMilliseconds == nil ? 0 : sign
        }
    }

    // MARK: Deadlines

    private mutating func noteDeadline(_ slot: UInt32, _ entry: RetainedEntry) {
        if entry.isDormant {
            self.dormant.insert(
                RetainedDeadline(deadline: entry.expiryMilliseconds ?? 0, slot: slot, stamp: entry.stamp)
            )
        } else if entry.isTombstone {
            let end = entry.expiryMilliseconds ?? .max
            self.tombstones.insert(RetainedDeadline(deadline: end, slot: slot, stamp: entry.stamp))
            while self.tombstoneCount > self.limits.countMax || self.tombstoneFootprint > self.limits.tombstoneBytesMax,
                self.tombstones.count > 0
            {
                self.forgetOldestTombstone()
            }
        } else if let expiry = entry.expiryMilliseconds {
            self.expiries.insert(RetainedDeadline(deadline: expiry, slot: slot, stamp: entry.stamp))
        }
        self.dropStaleDeadlines()
    }

    /// Whether the entry version that the deadline refers to is still in the store.
    private static func isCurrent(
        _ item: RetainedDeadline,
        in slots: [RetainedEntry?],
        isTombstone: Bool,
        isDormant: Bool = false
    ) -> Bool {
        guard let entry = slots[Int(item.slot)] else {
            return false
        }
        return entry.stamp == item.stamp && entry.isTombstone == isTombstone && entry.isDormant == isDormant
    }

    /// Turns expired messages into tombstones, and removes outdated tombstones.
    ///
    /// - Returns: false if the limit was reached, so that more may be due.
    mutating func purge(nowMilliseconds: UInt64, limit: Int) -> Bool {
        var remaining = limit
        while let item = self.expiries.min, item.deadline <= nowMilliseconds {
            if remaining == 0 {
                return false
            }
            remaining -= 1
            _ = self.expiries.popMin()
            guard Self.isCurrent(item, in: self.slots, isTombstone: false) else {
                continue
            }
            let entry = self.occupant(item.slot)
            guard entry.isExpired(nowMilliseconds: nowMilliseconds) else {
                continue
            }
            let end =
                item.deadline + min(self.limits.tombstoneMilliseconds, RetainedLimits.expiredTombstoneMilliseconds)
            if end <= nowMilliseconds {
                self.retire(item.slot)
            } else {
                self.replace(item.slot, with: entry.makeTombstone(until: end))
            }
        }
        while let item = self.tombstones.min, item.deadline <= nowMilliseconds {
            if remaining == 0 {
                return false
            }
            remaining -= 1
            self.forgetOldestTombstone()
        }
        while !self.keepsTombstones, !self.dormant.isEmpty {
            if remaining == 0 { return false }
            remaining -= 1
            self.removeOldestDormant()
        }
        return true
    }

    /// Ends the lifetime of a tombstone or an expired message.
    private mutating func retire(_ slot: UInt32) {
        guard let dormant: RetainedEntry = self.makeDormant(self.occupant(slot)) else { return self.remove(slot) }
        self.replace(slot, with: dormant)
    }

    /// Creates a dormant tombstone, if one should be kept. At the limit, existing tombstones take precedence, because
    /// their topics are the most likely to have had a value when the absent member left.
    private mutating func makeDormant(_ entry: RetainedEntry) -> RetainedEntry? {
        guard self.keepsTombstones else { return nil }
        let isKept: Bool = entry.withTopic { self.entry($0)?.isDormant == true }
        guard isKept || self.dormantCount < min(self.limits.countMax, RetainedLimits.dormantMax) else {
            self.hasDroppedTombstones = true
            return nil
        }
        return entry.makeTombstone(until: entry.expiryMilliseconds ?? 1, isDormant: true)
    }

    private mutating func removeOldestDormant() {
        guard let item: RetainedDeadline = self.dormant.popMin() else { return }
        if Self.isCurrent(item, in: self.slots, isTombstone: true, isDormant: true) { self.remove(item.slot) }
    }

    private mutating func forgetOldestTombstone() {
        guard let item = self.tombstones.popMin() else {
            return
        }
        if Self.isCurrent(item, in: self.slots, isTombstone: true) {
            self.retire(item.slot)
        }
    }

    /// Rebuilds a heap if most of its deadlines are outdated, as happens when topics change often.
    private mutating func dropStaleDeadlines() {
        let slots = self.slots
        if self.expiries.count > 2 * self.expiringCount + 64 {
            self.expiries.removeAll { !Self.isCurrent($0, in: slots, isTombstone: false) }
        }
        if self.dormant.count > 2 * self.dormantCount + 64 {
            self.dormant.removeAll { !Self.isCurrent($0, in: slots, isTombstone: true, isDormant: true) }
        }
        if self.tombstones.count > 2 * self.tombstoneCount + 64 {
            self.tombstones.removeAll { !Self.isCurrent($0, in: slots, isTombstone: true) }
        }
    }

    // MARK: Buckets

    func chunk(
        inBucket bucket: Int,
        from cursor: RetainedBucketCursor,
        limit: Int
    ) -> RetainedChunk<RetainedBucketCursor> {
        var entries: [RetainedEntry] = []
        let first = max(cursor.topicHash, UInt64(bucket) << 56)
        var position = cursor.topic.withUnsafeBytes { self.positionByHash(first, $0) }
        while let found = self.byHash[position], found.hash >> 56 == UInt64(bucket) {
            let entry = self.occupant(found.slot)
            if entries.count == limit {
                let next = RetainedBucketCursor(topicHash: found.hash, topic: entry.topic)
                return RetainedChunk(entries: entries, next: next)
            }
            entries.append(entry)
            position = self.byHash.position(after: position)
        }
        return RetainedChunk(entries: entries, next: nil)
    }
}
