import NIOCore

/// Holds new messages that do not fit on the disk, so that acknowledgements and deletions can commit without them.
///
/// The backlog has messages that could not be refused, mainly those from peers, and those that connected subscribers
/// are about to acknowledge (`UnstoredDelivery`). They are released in order, together with the QoS 2 receipts and peer
/// positions that record their arrival. A peer keeps its messages until they are released and stored, so the limits of
/// its link also bound the backlog.
struct StorageBacklog: Sendable {
    /// The postponed part of submissions that belong in one transaction.
    private struct Unit: Sendable {
        var number: UInt64
        var keys: ArraySlice<StorageKey> = []
        var positions: [JournalEntry] = []
        /// For each shard, the last ticket that is complete once this unit is stored.
        var tickets: [Int: UInt64] = [:]
    }

    private var units: CircularBuffer<Unit> = CircularBuffer(initialCapacity: 1)
    private var entries: [StorageKey: (entry: JournalEntry, unit: UInt64)] = [:]
    private var keysBySession: [UInt64: Set<StorageKey>] = [:]
    private var lastUnit: UInt64 = 0
    /// For each unit whose tickets await subscribers, those tickets and the number of its remaining entries.
    private var awaited: [UInt64: (tickets: [StorageWriter.Ticket], count: Int)] = [:]
    /// The awaited units that have just lost their last entry.
    private var emptied: [UInt64] = []

    var isEmpty: Bool { self.units.isEmpty }

    /// Returns the changes that can be written now, and keeps the rest.
    ///
    /// - Parameters:
    ///   - submissions: must contain all parts of their groups.
    ///   - available: the space for new messages. The size of the returned changes is subtracted from it.
    mutating func admit(_ submissions: [StorageSubmission], available: inout Int) -> [StorageSubmission] {
        let total: Int = submissions.reduce(0) { $0 + $1.bytes }
        if self.isEmpty, total <= available {
            available -= total
            return submissions
        }
        var admitted: [StorageSubmission] = []
        var joined = StorageSubmission(entries: [])
        var missingParts: [StorageGroup: Int] = [:]
        for submission in submissions {
            joined.entries += submission.entries
            joined.tickets += submission.tickets
            joined.reads += submission.reads
            joined.bytes += submission.bytes
            for group in submission.groups {
                let missing: Int = (missingParts[group] ?? group.parts) - 1
                missingParts[group] = missing == 0 ? nil : missing
            }
            guard missingParts.isEmpty else { continue }
            if self.isEmpty, joined.bytes <= available {
                available -= joined.bytes
                admitted.append(joined)
            } else {
                admitted.append(self.postponeMessages(of: joined))
            }
            joined = StorageSubmission(entries: [])
        }
        if !admitted.isEmpty { admitted[admitted.count - 1].tickets += self.takeEmptied() }
        return admitted
    }

    /// Removes and returns the oldest changes that fit; nil if there are none.
    ///
    /// - Parameter maySplit: whether part of a transaction may be released. If the node stops before the rest is
    ///   stored, the sender retransmits that part too.
    mutating func release(available: inout Int, maySplit: Bool) -> StorageSubmission? {
        var released = StorageSubmission(entries: [])
        let unitCount = self.units.count
        while let unit = self.units.first {
            let (count, bytes) = self.fittingKeys(of: unit, available: available)
            guard count == unit.keys.count || maySplit else { break }
            available -= bytes
            for key in unit.keys.prefix(count) where self.entries[key]?.unit == unit.number {
                if let entry = self.remove(key) { released.entries.append(entry) }
            }
            guard count == unit.keys.count else {
                let first = self.units.startIndex
                self.units[first].keys = unit.keys.dropFirst(count)
                break
            }
            released.entries += unit.positions
            released.tickets += unit.tickets.map { StorageWriter.Ticket(shard: $0.key, number: $0.value) }
            self.units.removeFirst()
        }
        released.tickets += self.takeEmptied()
        guard !released.entries.isEmpty || self.units.count < unitCount else { return nil }
        if self.isEmpty { self = StorageBacklog() }
        return released
    }

    func hasMessages(of session: UInt64, after last: UInt64) -> Bool {
        for case .delivery(_, let message) in self.keys(of: session) where message > last { return true }
        return false
    }

    /// A session's postponed messages, in order.
    func messages(of session: UInt64, after last: UInt64) -> [StoredMessage] {
        var messages: [StoredMessage] = []
        for key in self.keys(of: session) {
            guard case .enqueue(let delivery, let record)? = self.entries[key]?.entry else { continue }
            if delivery.message > last { messages.append(StoredMessage(delivery: delivery, record: record)) }
        }
        return messages.sorted { $0.delivery.message < $1.delivery.message }
    }

    /// Returns the tickets of the emptied units. It also removes those units, because the oldest one may wait for
    /// months.
    private mutating func takeEmptied() -> [StorageWriter.Ticket] {
        exchange(&self.emptied, with: []).flatMap { (number: UInt64) -> [StorageWriter.Ticket] in
            if let index = self.units.lastIndex(where: { $0.number == number }), index > self.units.startIndex,
                self.units[index].positions.isEmpty
            {
                let tickets: [Int: UInt64] = self.units[index].tickets
                self.units[self.units.index(before: index)].tickets.merge(tickets, uniquingKeysWith: max)
                self.units.remove(at: index)
            }
            return self.awaited.removeValue(forKey: number)?.tickets ?? []
        }
    }

    private func keys(of session: UInt64) -> Set<StorageKey> { self.keysBySession[session] ?? [] }

    private func fittingKeys(of unit: Unit, available: Int) -> (count: Int, bytes: Int) {
        var estimate = SpaceEstimate()
        for (index, key) in unit.keys.enumerated() {
            guard let held = self.entries[key], held.unit == unit.number else { continue }
            let before = estimate.bytes
            estimate.add(held.entry)
            if estimate.bytes > available { return (index, before) }
        }
        return (unit.keys.count, estimate.bytes)
    }

    /// Returns the submission without its new messages.
    private mutating func postponeMessages(of submission: StorageSubmission) -> StorageSubmission {
        self.lastUnit += 1
        var unit = Unit(number: self.lastUnit)
        var rest = StorageSubmission(entries: [], reads: submission.reads)
        var receipts: [StorageKey] = []
        let hasMessages: Bool = submission.bytes > 0
        var changesEarlierUnit: Bool = false
        for entry in submission.entries {
            switch entry {
            case .enqueue(let delivery, _):
                let key = StorageKey.delivery(session: delivery.session, message: delivery.message)
                self.insert(entry, for: key)
                unit.keys.append(key)
            case .put(.retained(let value)) where !value.record.isEmpty:
                let key = StorageKey.retained(topic: value.topic)
                if let stamp = self.stamp(of: value.topic) {
                    if stamp <= value.stamp { self.entries[key]?.entry = entry }
                    changesEarlierUnit = true
                } else {
                    self.insert(entry, for: key)
                    unit.keys.append(key)
                }
            case .put(.receipt(let receipt)) where hasMessages:
                let key = StorageKey.receipt(session: receipt.session, packetID: receipt.packetID)
                self.insert(entry, for: key)
                receipts.append(key)
            case .put(.setting(let setting)) where PeerPosition(setting) != nil:
                unit.positions.append(entry)
            default:
                if !self.absorb(entry) { rest.entries.append(entry) }
            }
        }
        // A receipt must never be stored before its message, even if the unit is split.
        unit.keys.append(contentsOf: receipts)
        if self.isEmpty || !unit.keys.isEmpty || !unit.positions.isEmpty { self.units.append(unit) }
        let last = self.units.index(before: self.units.endIndex)
        for var ticket in submission.tickets {
            self.units[last].tickets[ticket.shard] = ticket.number
            ticket.postponed = hasMessages ? .ownMessages : .earlierMessages
            rest.tickets.append(ticket)
        }
        if hasMessages, !changesEarlierUnit { self.watch(unit, for: submission.tickets.filter(\.awaitsSubscribers)) }
        return rest
    }

    private mutating func watch(_ unit: Unit, for tickets: [StorageWriter.Ticket]) {
        guard !tickets.isEmpty else { return }
        var tickets: [StorageWriter.Ticket] = tickets
        for index in tickets.indices { tickets[index].postponed = .earlierMessages }
        let count: Int = Set(unit.keys).count { self.entries[$0]?.unit == unit.number }
        self.awaited[unit.number] = (tickets, count)
        if count == 0 { self.emptied.append(unit.number) }
    }

    /// Applies a change to the postponed entries. Returns true if the change need not be written to the database too.
    private mutating func absorb(_ entry: JournalEntry) -> Bool {
        switch entry {
        case .delete(let key):
            return self.remove(key) != nil && key.table == .deliveries
        case .put(.delivery(let delivery)):
            let key = StorageKey.delivery(session: delivery.session, message: delivery.message)
            guard case .enqueue(_, let record)? = self.entries[key]?.entry else { return false }
            self.entries[key]?.entry = .enqueue(delivery, record: record)
            return true
        case .put(.retained(let tombstone)): self.removeRetained(tombstone.topic, through: tombstone.stamp)
        case .deleteRetained(let topic, let stamp): self.removeRetained(topic, through: stamp)
        case .deleteSession(let session): self.removeSession(session, tailAfter: .max)
        case .endSession(let session, let last): self.removeSession(session, tailAfter: last)
        default: break
        }
        return false
    }

    private func stamp(of topic: [UInt8]) -> UInt64? {
        guard case .put(.retained(let value))? = self.entries[.retained(topic: topic)]?.entry else { return nil }
        return value.stamp
    }

    private mutating func removeRetained(_ topic: [UInt8], through last: UInt64) {
        if let stamp = self.stamp(of: topic), stamp <= last { self.remove(.retained(topic: topic)) }
    }

    /// Removes a session's postponed entries, except for the deliveries up to `last`, which are deleted individually.
    private mutating func removeSession(_ session: UInt64, tailAfter last: UInt64) {
        for key in self.keys(of: session) {
            if case .delivery(_, let message) = key, message <= last { continue }
            self.remove(key)
        }
    }

    private mutating func insert(_ entry: JournalEntry, for key: StorageKey) {
        self.entries[key] = (entry, self.lastUnit)
        if let session = key.session { self.keysBySession[session, default: []].insert(key) }
    }

    @discardableResult
    private mutating func remove(_ key: StorageKey) -> JournalEntry? {
        guard let held = self.entries.removeValue(forKey: key) else { return nil }
        self.awaited[held.unit]?.count -= 1
        if self.awaited[held.unit]?.count == 0 { self.emptied.append(held.unit) }
        if let session = key.session {
            _ = self.keysBySession[session]?.remove(key)
            if self.keysBySession[session]?.isEmpty == true { self.keysBySession[session] = nil }
        }
        return held.entry
    }
}
