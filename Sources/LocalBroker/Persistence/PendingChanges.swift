/// The changes to write next. A value without IO.
///
/// A later change replaces an earlier one with the same key, so a message that is delivered before it was written is
/// never written. A message's record is written with its first delivery, and deleted with its last.
///
/// Most new messages do not change before they are written. They are therefore only appended to the array `journal`,
/// whose contents are moved into the dictionary `changes` when a later change may concern one of them.
struct PendingChanges: Sendable {
    private struct Change: Sendable {
        /// Nil to delete the value.
        var value: StoredValue?
        /// The storage has nothing with this key, so a deletion need not be written.
        var isNew: Bool
    }

    private struct Attempt: Sendable {
        var changes: [StorageKey: Change]
        var journal: [StorageChange]
        var sessions: Set<UInt64>
        var retained: [[UInt8]: UInt64]
    }

    private var changes: [StorageKey: Change] = [:]
    /// No key in `changes` has a higher message number.
    private var highestChanged: UInt64 = 0
    /// New messages and deliveries, whose keys are not in `changes`, and the lowest message number among them.
    private var journal: [StorageChange] = []
    private var lowestJournaled = UInt64.max
    private var deletedSessions: Set<UInt64> = []
    /// Ended sessions that still have deliveries in storage, each with the message number after which those begin.
    private(set) var tails: [UInt64: UInt64] = [:]
    /// The retained values to delete. For each topic, values up to the given stamp are deleted.
    private var deletedRetained: [[UInt8]: UInt64] = [:]
    /// How many deliveries each message has, written or not.
    private var deliveries: MessageCounts = MessageCounts()
    /// The sessions in `tails` that were found at startup. Their wills stay stored until they are published.
    private var orphans: Set<UInt64> = []
    /// The changes that are being written, kept in case the write fails.
    private var inFlight: Attempt?

    var isEmpty: Bool {
        self.changes.isEmpty && self.journal.isEmpty && self.deletedSessions.isEmpty && self.deletedRetained.isEmpty
    }

    /// - Parameters:
    ///   - deliveries: the counts of all stored deliveries.
    ///   - orphans: the numbers of sessions that have deliveries but do not exist.
    mutating func onLoaded(_ deliveries: MessageCounts, orphans: Set<UInt64>) {
        self.deliveries = deliveries
        self.orphans = orphans
        for session in orphans { self.tails[session] = 0 }
    }

    mutating func add(_ entries: [JournalEntry]) {
        // Growing the dictionary step by step would hash its keys several times. Most new deliveries bypass it.
        if entries.count > WriteDelay.countMax {
            let count = entries.count { if case .enqueue = $0 { false } else { true } }
            self.changes.reserveCapacity(self.changes.count + count)
        }
        for entry in entries { self.add(entry) }
    }

    mutating func add(_ entry: JournalEntry) {
        switch entry {
        case .put(.retained(let value)): self.putRetained(value)
        case .put(let value): self.put(value, isNew: false)
        case .enqueue(let delivery, let record):
            if self.deliveries.add(delivery.message) {
                self.putNew(.message(Stored.Message(number: delivery.message, record: record)), of: delivery.message)
            }
            self.putNew(.delivery(delivery), of: delivery.message)
        case .delete(let key):
            self.delete(key)
            if case .delivery(_, let message) = key, self.deliveries.remove(message) { self.delete(.message(message)) }
        case .deleteSession(let number): self.deletedSessions.insert(number)
        case .endSession(let number, let message):
            // The session's row is deleted first. If the process exits before the tail has been deleted, the remaining
            // deliveries are orphans, which the next start removes.
            self.delete(.session(number))
            self.tails[number] = message
        case .deleteRetained(let topic, let stamp):
            if case .retained(let value)? = self.changes[.retained(topic: topic)]?.value {
                guard value.stamp <= stamp else { return }
                self.changes[.retained(topic: topic)] = nil
            }
            self.deletedRetained[topic] = max(stamp, self.deletedRetained[topic] ?? 0)
        }
    }

    /// Deletes the next deliveries of a session that has ended. An empty list means that there are no more.
    mutating func deleteTail(of session: UInt64, _ messages: [UInt64]) {
        for message in messages { self.add(.delete(.delivery(session: session, message: message))) }
        self.tails[session] = messages.last
        if messages.isEmpty, self.orphans.remove(session) == nil { self.add(.deleteSession(session)) }
    }

    private mutating func putNew(_ value: StoredValue, of message: UInt64) {
        guard message > self.highestChanged else { return self.put(value, isNew: true) }
        self.journal.append(.put(value))
        self.lowestJournaled = min(self.lowestJournaled, message)
    }

    /// Must be called before a key is looked up in `changes`.
    private mutating func willChange(_ key: StorageKey) {
        switch key {
        case .message(let message), .delivery(_, let message):
            if message >= self.lowestJournaled { self.sortJournal() }
            self.highestChanged = max(self.highestChanged, message)
        case .setting, .session, .subscription, .receipt, .will, .retained: break
        }
    }

    private mutating func sortJournal() {
        self.lowestJournaled = .max
        for case .put(let value) in exchange(&self.journal, with: []) { self.put(value, isNew: true) }
    }

    private mutating func put(_ value: StoredValue, isNew: Bool) {
        let key = value.key
        self.willChange(key)
        self.changes[key, default: Change(value: nil, isNew: isNew)].value = value
    }

    /// Shards submit their changes at the end of a tick, so a topic's values may arrive out of timestamp order.
    private mutating func putRetained(_ new: Stored.Retained) {
        if case .retained(let old)? = self.changes[.retained(topic: new.topic)]?.value, old.stamp > new.stamp { return }
        if let stamp = self.deletedRetained[new.topic] {
            guard new.stamp > stamp else { return }
            self.deletedRetained[new.topic] = nil
        }
        self.put(.retained(new), isNew: false)
    }

    private mutating func delete(_ key: StorageKey) {
        self.willChange(key)
        if let index = self.changes.index(forKey: key), self.changes.values[index].isNew {
            self.changes.remove(at: index)
        } else {
            self.changes[key] = Change(value: nil, isNew: false)
        }
    }

    /// Takes all changes that can be written now. `onWritten` or `onFailed` must follow.
    mutating func take() -> [StorageChange] {
        precondition(self.inFlight == nil, "the changes before are still being written")
        if !self.deletedSessions.isEmpty { self.sortJournal() }
        var changes = self.changes
        if !self.deletedSessions.isEmpty {
            changes = changes.filter { key, _ in key.session.map { !self.deletedSessions.contains($0) } ?? true }
        }
        self.inFlight = Attempt(
            changes: changes,
            journal: self.journal,
            sessions: self.deletedSessions,
            retained: self.deletedRetained
        )
        var all = exchange(&self.journal, with: [])
        self.lowestJournaled = .max
        self.highestChanged = 0
        for (key, change) in changes { all.append(change.value.map { .put($0) } ?? .delete(key)) }
        for number in self.deletedSessions { all.append(.deleteSession(number)) }
        for (topic, stamp) in self.deletedRetained { all.append(.deleteRetained(topic: topic, stamp: stamp)) }
        // The next batch is likely to have a similar size, and growing a dictionary hashes its keys again.
        self.changes = Dictionary(minimumCapacity: min(changes.count, WriteDelay.countMax))
        self.deletedSessions = []
        self.deletedRetained = [:]
        return all
    }

    mutating func onWritten() {
        self.inFlight = nil
    }

    /// The write has failed. Combines its changes with those that were added since, for the next attempt.
    mutating func onFailed() {
        guard let failed = self.inFlight.take() else { preconditionFailure("nothing was being written") }
        self.sortJournal()
        let newer = (changes: self.changes, sessions: self.deletedSessions, retained: self.deletedRetained)
        self.changes = failed.changes
        // Until the next attempt, nothing is appended to `journal`.
        self.highestChanged = .max
        self.journal = failed.journal
        self.sortJournal()
        self.deletedSessions = failed.sessions.union(newer.sessions)
        self.deletedRetained = failed.retained
        for (topic, stamp) in newer.retained { self.add(.deleteRetained(topic: topic, stamp: stamp)) }
        for (key, change) in newer.changes {
            switch change.value {
            case .retained(let value)?: self.putRetained(value)
            // The storage still has the values that were to be deleted, and still lacks the new ones.
            case let value?: self.put(value, isNew: change.isNew)
            case nil: self.delete(key)
            }
        }
    }
}
