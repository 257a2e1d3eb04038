import Synchronization

/// Keeps everything in memory. An application may stop a broker and start another one with the same storage.
///
/// Reading a page or deleting a session takes time proportional to its size, and a change takes one search.
public final class MemoryStorage: Storage, SessionDeliveryReading {
    private let tables = Mutex(MemoryTables())
    private let keepsRetained: Bool

    /// Creates an empty storage.
    public init() {
        self.keepsRetained = true
    }

    /// Creates an empty storage for a node that needs storage only for replication. The storage omits retained
    /// messages, which the other nodes already have.
    package static func forReplication() -> MemoryStorage { MemoryStorage(keepsRetained: false) }

    private init(keepsRetained: Bool) {
        self.keepsRetained = keepsRetained
    }

    public func write(_ changes: [StorageChange], isDurable: Bool) async throws {
        self.tables.withLock { tables in
            for change in changes {
                if !self.keepsRetained, case .put(.retained) = change { continue }
                tables.apply(change)
            }
        }
    }

    public func read(_ table: StorageTable, after key: StorageKey?, limit: Int) async throws -> [StoredValue] {
        self.tables.withLock { $0.read(table, after: key, limit: limit) }
    }

    /// Like `read`, but stops at the end of the session.
    func readDeliveries(of session: UInt64, after message: UInt64, limit: Int) -> [StoredValue] {
        self.tables.withLock { tables in
            tables.deliveries.values(after: SessionPlace(session, message), limit) { $0.session == session }
                .map { .delivery($0) }
        }
    }

    public func messages(_ numbers: [UInt64]) async throws -> [Stored.Message] {
        self.tables.withLock { tables in numbers.compactMap { tables.messages.value(at: $0) } }
    }

    public func close() async throws {}
}

/// The tables, each sorted by key.
private struct MemoryTables: Sendable {
    private var settings = SortedList<Stored.Setting>()
    private var sessions = SortedList<Stored.Session>()
    private var subscriptions = SortedList<Stored.Subscription>()
    private(set) var messages = SortedList<Stored.Message>()
    private(set) var deliveries = SortedList<Stored.Delivery>()
    private var receipts = SortedList<Stored.Receipt>()
    private var wills = SortedList<Stored.Will>()
    private var retained = SortedList<Stored.Retained>()

    mutating func apply(_ change: StorageChange) {
        switch change {
        case .put(let value): self.put(value)
        case .delete(let key): self.delete(key)
        case .deleteSession(let number):
            self.sessions.remove(number)
            self.subscriptions.removeAll(of: number)
            self.deliveries.removeAll(of: number)
            self.receipts.removeAll(of: number)
            self.wills.remove(number)
        case .deleteRetained(let topic, let stamp):
            guard let held = self.retained.value(at: BytesPlace(topic)), held.stamp <= stamp else { return }
            self.retained.remove(BytesPlace(topic))
        }
    }

    private mutating func put(_ value: StoredValue) {
        switch value {
        case .setting(let value): self.settings.put(value)
        case .session(let value): self.sessions.put(value)
        case .subscription(let value): self.subscriptions.put(value)
        case .message(let value): self.messages.put(value)
        case .delivery(let value): self.deliveries.put(value)
        case .receipt(let value): self.receipts.put(value)
        case .will(let value): self.wills.put(value)
        case .retained(let value):
            if let held = self.retained.value(at: value.place), held.stamp > value.stamp { return }
            self.retained.put(value)
        }
    }

    private mutating func delete(_ key: StorageKey) {
        switch key {
        case .setting(let name): self.settings.remove(name)
        case .session(let number): self.sessions.remove(number)
        case .subscription(let session, let filter):
            self.subscriptions.remove(SessionPlace(session, BytesPlace(filter)))
        case .message(let number): self.messages.remove(number)
        case .delivery(let session, let message): self.deliveries.remove(SessionPlace(session, message))
        case .receipt(let session, let packetID): self.receipts.remove(SessionPlace(session, packetID))
        case .will(let session): self.wills.remove(session)
        case .retained(let topic): self.retained.remove(BytesPlace(topic))
        }
    }

    func read(_ table: StorageTable, after key: StorageKey?, limit: Int) -> [StoredValue] {
        switch (table, key) {
        case (.settings, nil): self.settings.values(limit).map { .setting($0) }
        case (.settings, .setting(let name)?): self.settings.values(after: name, limit).map { .setting($0) }
        case (.sessions, nil): self.sessions.values(limit).map { .session($0) }
        case (.sessions, .session(let number)?): self.sessions.values(after: number, limit).map { .session($0) }
        case (.subscriptions, nil): self.subscriptions.values(limit).map { .subscription($0) }
        case (.subscriptions, .subscription(let session, let filter)?):
            self.subscriptions.values(after: SessionPlace(session, BytesPlace(filter)), limit)
                .map { .subscription($0) }
        case (.messages, nil): self.messages.values(limit).map { .message($0) }
        case (.messages, .message(let number)?): self.messages.values(after: number, limit).map { .message($0) }
        case (.deliveries, nil): self.deliveries.values(limit).map { .delivery($0) }
        case (.deliveries, .delivery(let session, let message)?):
            self.deliveries.values(after: SessionPlace(session, message), limit).map { .delivery($0) }
        case (.receipts, nil): self.receipts.values(limit).map { .receipt($0) }
        case (.receipts, .receipt(let session, let packetID)?):
            self.receipts.values(after: SessionPlace(session, packetID), limit).map { .receipt($0) }
        case (.wills, nil): self.wills.values(limit).map { .will($0) }
        case (.wills, .will(let session)?): self.wills.values(after: session, limit).map { .will($0) }
        case (.retained, nil): self.retained.values(limit).map { .retained($0) }
        case (.retained, .retained(let topic)?):
            self.retained.values(after: BytesPlace(topic), limit).map { .retained($0) }
        // No values follow a key that belongs to another table.
        default: []
        }
    }
}
