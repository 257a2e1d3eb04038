import Synchronization
import TestSupport

@testable import DunlinStorage
@testable import LocalBroker

/// A replica in memory, whose confirmations and page requests the test controls.
final class TestReplication: StorageReplication {
    private struct State {
        var isHeld = false
        var held: [@Sendable (Bool) -> Void] = []
        var batches: [StoredBatch] = []
        var wanted: StorageRead?
        /// The page to request after `resume`.
        var next: StorageRead?
        var pageCount = 0
    }

    let acknowledged: UInt64? = 2
    private let store = MemoryStorage()
    private let state: Mutex<State>

    /// - Parameter countMax: the number of values to request per page, or nil to request no pages.
    init(pageOf countMax: Int? = nil) {
        self.state = Mutex(State(wanted: countMax.map { StorageRead(table: .settings, after: nil, limit: $0) }))
    }

    var batches: [StoredBatch] { self.state.withLock { $0.batches } }
    var pageCount: Int { self.state.withLock { $0.pageCount } }
    /// Whether the last page has arrived.
    var isFilled: Bool { self.state.withLock { $0.wanted == nil && $0.next == nil } }

    /// Withholds confirmations until `release` is called.
    func hold() {
        self.state.withLock { $0.isHeld = true }
    }

    /// - Parameter isReplicated: false to report that the held batches were not replicated.
    func release(isReplicated: Bool = true) {
        let held = self.state.withLock { state in
            state.isHeld = false
            defer { state.held = [] }
            return state.held
        }
        for replicated in held { replicated(isReplicated) }
    }

    /// Requests the next page the next time that the writer asks.
    func resume() {
        self.state.withLock { state in
            guard let next = state.next.take() else { return }
            state.wanted = next
        }
    }

    /// Whether the replica holds exactly the replicated values of `storage`.
    func isReplica(of storage: any Storage) async throws -> Bool {
        for table in StorageTable.allCases {
            let values = try await storage.all(table).filter(\.key.isReplicated)
            guard try await self.store.all(table) == values else { return false }
        }
        return true
    }

    func onWritten(_ batch: StoredBatch, replicated: @escaping @Sendable (Bool) -> Void) async {
        await self.write(batch.changes)
        let isHeld = self.state.withLock { state in
            state.batches.append(batch)
            if state.isHeld { state.held.append(replicated) }
            return state.isHeld
        }
        if !isHeld { replicated(true) }
    }

    func wantedPage() -> StorageRead? { self.state.withLock { $0.wanted } }

    func onPage(_ values: [StoredValue], isLast: Bool) async {
        await self.write(values.filter(\.key.isReplicated).map { .put($0) })
        self.state.withLock { state in
            guard var read = state.wanted.take() else { return }
            read.after = values.last?.key
            var isEnd = false
            if isLast {
                read.after = nil
                let next = StorageTable.allCases.drop(while: { $0 != read.table }).dropFirst().first
                isEnd = next == nil
                read.table = next ?? read.table
            }
            // An empty table does not count as a page.
            guard isEnd || !values.isEmpty else {
                state.wanted = read
                return
            }
            state.next = isEnd ? nil : read
            state.pageCount += 1
        }
    }

    private func write(_ changes: [StorageChange]) async {
        do {
            try await self.store.write(changes, isDurable: false)
        } catch {
            preconditionFailure("a storage in memory does not fail: \(error)")
        }
    }
}

/// Generates seeded changes as shards submit them. Messages are queued and delivered, and sessions end with messages
/// still queued.
struct RandomJournal {
    private static let tables: [StorageTable] = [.settings, .sessions, .subscriptions, .receipts, .wills, .retained]

    private var changes: RandomChanges
    private var lastMessage: UInt64 = 0
    private var lastSession: UInt64 = 13
    private var sessions: [UInt64] = [10, 11, 12, 13]
    /// The queued messages of each session, in order.
    private var waiting: [UInt64: [UInt64]] = [:]

    init(seed: UInt64) {
        self.changes = RandomChanges(seed: seed)
    }

    mutating func next(_ count: Int) -> [JournalEntry] {
        (0..<count).flatMap { _ in self.next() }
    }

    private mutating func next() -> [JournalEntry] {
        let index = Int(self.changes.number(0...3))
        let session = self.sessions[index]
        switch self.changes.number(0...39) {
        case 0...19: return self.enqueue(for: self.sessions[...index])
        case 20...27:
            guard let message = self.waiting[session]?.first else { return [] }
            self.waiting[session]?.removeFirst()
            return [.delete(.delivery(session: session, message: message))]
        case 28...29:
            guard let message = self.waiting[session]?.last else { return [] }
            return [.put(.delivery(.test(session: session, message: message, isReceived: true)))]
        case 30: return self.end(index)
        default:
            let key = self.changes.key(of: Self.tables[Int(self.changes.number(0...5))])
            return [self.changes.number(0...2) == 0 ? .delete(key) : .put(self.changes.value(key))]
        }
    }

    private mutating func enqueue(for sessions: ArraySlice<UInt64>) -> [JournalEntry] {
        self.lastMessage += 1
        let record = [UInt8(truncatingIfNeeded: self.lastMessage)]
        for session in sessions { self.waiting[session, default: []].append(self.lastMessage) }
        return sessions.map { .enqueue(.test(session: $0, message: self.lastMessage), record: record) }
    }

    /// Ends a session and starts another. Some of the ended session's messages may be only in storage.
    private mutating func end(_ index: Int) -> [JournalEntry] {
        let session = self.sessions[index]
        self.lastSession += 1
        self.sessions[index] = self.lastSession
        let messages = self.waiting.removeValue(forKey: session) ?? []
        let known = messages.prefix(Int(self.changes.number(0...9)))
        let deletions = known.map { JournalEntry.delete(.delivery(session: session, message: $0)) }
        let isAll = known.count == messages.count
        return deletions + [isAll ? .deleteSession(session) : .endSession(session, tailAfter: known.last ?? 0)]
    }
}
