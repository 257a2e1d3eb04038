/// The net effect of the changes that are in the change log but not yet in the tables.
///
/// Applying it is idempotent, so it stays valid if the tables already contain a part of it.
struct ChangeOverlay: Sendable {
    /// Upper bounds for the message numbers in the message and delivery tables. A higher number has no row, so deleting
    /// it only removes its entry from the overlay.
    struct Bounds: Sendable {
        var messages: Int64 = .max
        var deliveries: Int64 = .max
    }

    private struct Entry: Sendable {
        /// A put or a deletion of one key.
        var change: StorageChange
        var sequence: Int
    }

    var bounds: Bounds = Bounds()
    private var tables: [[RowKey: Entry]] = StorageTable.allCases.map { _ in [:] }
    /// The sequence number of each session's deletion, which voids the session's earlier entries.
    private var deletedSessions: [UInt64: Int] = [:]
    /// The stamp up to which each topic's row is deleted.
    private var deletedRetained: [[UInt8]: UInt64] = [:]
    private var sequence: Int = 0
    /// The deleted messages and retained messages that may have a row, since the last call of `takeDeletedRecords`.
    private var deletedRecords: [StorageKey] = []

    var count: Int { self.tables.reduce(self.deletedSessions.count + self.deletedRetained.count) { $0 + $1.count } }

    /// Whether few changes have cancelled or replaced each other, as when offline queues grow or drain. Retained messages
    /// do not count: their rows are scattered over the table, so each commit would rewrite a page for each of them.
    var isMostlyLive: Bool { (self.count - self.count(in: .retained)) * 4 > self.sequence * 3 }

    func count(in table: StorageTable) -> Int { self.tables[Self.index(table)].count }

    // MARK: Writing

    mutating func add(_ changes: [StorageChange]) {
        for change in changes {
            self.sequence += 1
            switch change {
            case .put(let value):
                if case .retained(let new) = value, let stamp = self.stamp(of: new.topic), stamp > new.stamp {
                    continue
                }
                self.set(value.key, to: change)
                if case .retained(let new) = value, new.record.isEmpty { self.deletedRecords.append(value.key) }
            case .delete(.retained(let topic)): self.deleteRetained(topic, through: .max)
            case .delete(let key) where !self.mayBeInTables(key): self.set(key, to: nil)
            case .delete(let key):
                self.set(key, to: change)
                if case .message = key { self.deletedRecords.append(key) }
            case .deleteSession(let number): self.deletedSessions[number] = self.sequence
            case .deleteRetained(let topic, let stamp): self.deleteRetained(topic, through: stamp)
            }
        }
    }

    mutating func takeDeletedRecords() -> [StorageKey] { exchange(&self.deletedRecords, with: []) }

    /// The batches that bring the tables up to date, in order.
    var batches: [[StorageChange]] {
        var deletions: [StorageChange] = self.deletedSessions.keys.sorted().map { .deleteSession($0) }
        for (topic, stamp) in self.deletedRetained { deletions.append(.deleteRetained(topic: topic, stamp: stamp)) }
        var rows: [StorageChange] = []
        rows.reserveCapacity(self.count)
        let retained: Int = Self.index(.retained)
        for index in self.tables.indices where index != retained {
            for entry in self.tables[index].values where !self.isVoid(entry) { rows.append(entry.change) }
        }
        // Salvage loses the whole range of topics that a corrupt page spans, so similar topics should share a page.
        for (_, entry) in self.tables[retained].sorted(by: { $0.key < $1.key }) where !self.isVoid(entry) {
            rows.append(entry.change)
        }
        return [deletions, rows].filter { !$0.isEmpty }
    }

    private mutating func set(_ key: StorageKey, to change: StorageChange?) {
        let sequence: Int = self.sequence
        self.tables[Self.index(key.table)][RowKey(key)] = change.map { Entry(change: $0, sequence: sequence) }
    }

    private mutating func deleteRetained(_ topic: [UInt8], through stamp: UInt64) {
        let highest: UInt64 = max(stamp, self.deletedRetained[topic] ?? 0)
        self.deletedRetained[topic] = highest
        self.deletedRecords.append(.retained(topic: topic))
        if let held = self.stamp(of: topic), held <= stamp { self.set(.retained(topic: topic), to: nil) }
    }

    private func mayBeInTables(_ key: StorageKey) -> Bool {
        switch key {
        case .message(let number): Int64(bitPattern: number) <= self.bounds.messages
        case .delivery(_, let message): Int64(bitPattern: message) <= self.bounds.deliveries
        default: true
        }
    }

    // MARK: Reading

    /// The last put or deletion of a message; nil if the overlay has neither, so that the table must be read.
    func change(ofMessage number: UInt64) -> StorageChange? { self.entry(.message(number))?.change }

    func affectsDeliveries(of session: UInt64) -> Bool {
        self.deletedSessions[session] != nil
            || self.tables[Self.index(.deliveries)].keys.contains { $0.belongs(to: session) }
    }

    /// Reads a page as if the overlay had been applied.
    ///
    /// - Parameters:
    ///   - session: restricts the page to one session, as `rows` must do too.
    ///   - messageBytesMax: a page of queued or retained messages ends with the one that reaches this total size.
    ///   - rows: reads a number of rows after a key. Only such a page may be short before the end of the table.
    func read(
        _ table: StorageTable,
        after key: StorageKey?,
        limit: Int,
        session: UInt64? = nil,
        messageBytesMax: Int = .max,
        rows: (StorageKey?, Int) throws -> [StoredValue]
    ) rethrows -> [StoredValue] {
        guard self.sequence > 0, limit > 0 else { return try rows(key, limit) }
        var page: [StoredValue] = []
        var bytes: Int = 0
        var cursor: StorageKey? = key
        var count: Int = limit
        var step: Int = 1
        while true {
            let stored: [StoredValue] = try rows(cursor, count)
            let end: StorageKey? =
                stored.count < count && table != .messages && table != .retained ? nil : stored.last?.key
            let added: [(key: RowKey, value: StoredValue)] = self.puts(table, after: cursor, through: end, of: session)
            for value in Self.merge(stored.filter { self.keeps($0) }, added) {
                page.append(value)
                bytes += value.recordBytes
                if page.count == limit || bytes >= messageBytesMax { return page }
            }
            guard let end else { return page }
            cursor = end
            // Long runs of deleted rows are skipped in growing steps.
            step = min(4 * step, 1024)
            count = max(limit - page.count, step)
        }
    }

    private func puts(
        _ table: StorageTable,
        after start: StorageKey?,
        through end: StorageKey?,
        of session: UInt64?
    ) -> [(key: RowKey, value: StoredValue)] {
        let lower: RowKey? = start.map { RowKey($0) }
        let upper: RowKey? = end.map { RowKey($0) }
        var found: [(key: RowKey, value: StoredValue)] = []
        for (key, entry) in self.tables[Self.index(table)] {
            if let lower, key <= lower { continue }
            if let upper, key > upper { continue }
            if let session, !key.belongs(to: session) { continue }
            if case .put(let value) = entry.change, !self.isVoid(entry) { found.append((key, value)) }
        }
        found.sort { $0.key < $1.key }
        return found
    }

    /// Merges table rows with the overlay's values. A key is in both lists only if the table has a retained message
    /// with a higher stamp, so the table's row wins.
    private static func merge(_ rows: [StoredValue], _ added: [(key: RowKey, value: StoredValue)]) -> [StoredValue] {
        guard !added.isEmpty else { return rows }
        var merged: [StoredValue] = []
        var next: Int = 0
        for row in rows {
            let key: RowKey = RowKey(row.key)
            while next < added.count, added[next].key <= key {
                if added[next].key != key { merged.append(added[next].value) }
                next += 1
            }
            merged.append(row)
        }
        for rest in added[next...] { merged.append(rest.value) }
        return merged
    }

    /// Whether a row is neither deleted nor replaced.
    private func keeps(_ row: StoredValue) -> Bool {
        if case .retained(let value) = row {
            if let deleted = self.deletedRetained[value.topic], value.stamp <= deleted { return false }
            return self.stamp(of: value.topic).map { $0 < value.stamp } ?? true
        }
        let key: StorageKey = row.key
        if let session = key.session, self.deletedSessions[session] != nil { return false }
        return self.entry(key) == nil
    }

    private func isVoid(_ entry: Entry) -> Bool {
        guard !self.deletedSessions.isEmpty, case .put(let value) = entry.change, let session = value.key.session,
            let deletion = self.deletedSessions[session]
        else { return false }
        return entry.sequence < deletion
    }

    private func stamp(of topic: [UInt8]) -> UInt64? {
        guard case .put(.retained(let value))? = self.entry(.retained(topic: topic))?.change else { return nil }
        return value.stamp
    }

    private func entry(_ key: StorageKey) -> Entry? { self.tables[Self.index(key.table)][RowKey(key)] }

    private static func index(_ table: StorageTable) -> Int {
        switch table {
        case .settings: 0
        case .sessions: 1
        case .subscriptions: 2
        case .messages: 3
        case .deliveries: 4
        case .receipts: 5
        case .wills: 6
        case .retained: 7
        }
    }
}
