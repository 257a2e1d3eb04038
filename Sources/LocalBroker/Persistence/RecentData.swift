import DunlinClusterTypes
import DunlinStorage

/// Copies the part of a retired database that the cluster lacks: the data that the node accepted while it was isolated.
///
/// The node starts with the copy, and the usual merges then pass its data to the other members.
struct RecentData {
    private static let pageCount: Int = 256
    /// The prefixes of the settings that are copied. Copying all of them is safe: a merge cannot revive an old version
    /// of a user, and loading deletes the rows of sessions that were not copied.
    private static let settingPrefixes: [String] = [
        DirectoryKey.settingPrefix, StoredClock.settingName, ReplicatedSettings.history, ReplicatedSettings.fingerprint,
        ReplicatedSettings.owedRelease, Restrictions.settingName,
    ]

    private let source: any Storage
    private let target: any Storage

    static func copy(from directory: String, to folder: String) async throws {
        try await Self.withDatabase(in: directory) { source in
            try await Self.withDatabase(in: folder) { try await RecentData(source: source, target: $0).copy() }
        }
    }

    private static func withDatabase(in directory: String, _ body: (any Storage) async throws -> Void) async throws {
        let storage = try await SQLiteStorage.open(directory: directory)
        do {
            try await body(storage)
        } catch {
            // The first error is the one to report.
            try? await storage.close()
            throw error
        }
        try await storage.close()
    }

    private func copy() async throws {
        var membership = StoredMembership()
        var unresumed: Set<String> = []
        try await self.copy(.settings) { value in
            guard case .setting(let setting) = value else { return false }
            membership.add(setting)
            if setting.name.hasPrefix(SessionMark.prefix) { unresumed.insert(setting.name) }
            return Self.settingPrefixes.contains(where: setting.name.hasPrefix)
        }
        guard let start = membership.isolation else { return }
        var sessions = try await self.copyQueues(since: start)
        try await self.copy(.sessions) { value in
            guard case .session(let session) = value else { return false }
            // If a client was connected when its node failed, loading has set its disconnect time to that of the
            // restart.
            let wasUsed = session.disconnectedAt == 0 || session.disconnectedAt > start.clock
            if wasUsed, !unresumed.contains(SessionMark.name(session: session.number)) {
                sessions.insert(session.number)
            }
            return sessions.contains(session.number)
        }
        for table in [StorageTable.subscriptions, .receipts] {
            try await self.copy(table) { $0.key.session.map(sessions.contains) == true }
        }
        try await self.copy(.retained) { value in
            guard case .retained(let row) = value else { return false }
            // The view does not leave the closure. In the retained store, a publication time marks a will.
            let isOldWill = row.record.withUnsafeBytes { record in
                guard let message = MessageRecord.read(record), PublicationTime.of(message) != nil else { return false }
                return !Self.isRecentWill(message, since: start)
            }
            return !isOldWill && HybridTimestamp(rawValue: row.stamp).milliseconds >= start.date
        }
    }

    /// - Returns: the sessions that have recent messages.
    private func copyQueues(since start: IsolationStart) async throws -> Set<UInt64> {
        var outbox: Set<UInt64> = []
        try await self.source.forEachPage(of: .sessions, limit: Self.pageCount) { page in
            for case .session(let session) in page where session.clientID.hasPrefix(StoredOutbox.clientPrefix) {
                outbox.insert(session.number)
            }
        }
        var sessions: Set<UInt64> = []
        try await self.source.forEachPage(of: .deliveries, limit: Self.pageCount) { page in
            var deliveries: [Stored.Delivery] = []
            for case .delivery(let delivery) in page { deliveries.append(delivery) }
            var changes: [StorageChange] = []
            var numbers: Set<UInt64> = []
            for message in try await self.source.messages(of: deliveries) {
                let delivery = message.delivery
                guard Self.isRecent(message, isInOutbox: outbox.contains(delivery.session), since: start) else {
                    continue
                }
                sessions.insert(delivery.session)
                changes.append(.put(.delivery(delivery)))
                guard numbers.insert(delivery.message).inserted else { continue }
                changes.append(.put(.message(Stored.Message(number: delivery.message, record: message.record))))
            }
            if !changes.isEmpty { try await self.target.write(changes, isDurable: false) }
        }
        return sessions
    }

    private static func isRecent(_ stored: StoredMessage, isInOutbox: Bool, since start: IsolationStart) -> Bool {
        // The view does not leave the closure.
        stored.record.withUnsafeBytes { record in
            guard let message = MessageRecord.read(record) else { return false }
            if message.id.isWill { return Self.isRecentWill(message, since: start) }
            // The outbox records no times. It is empty while all members are linked, so all its messages count as
            // recent.
            return isInOutbox || PublicationTime.of(message) ?? 0 >= start.date
        }
    }

    /// Whether a will belongs to a connection from after the isolation began. Older wills are those that a starting
    /// node publishes for its former clients, which have long since connected elsewhere.
    private static func isRecentWill(_ message: MessageView, since start: IsolationStart) -> Bool {
        message.id.isWill && HybridTimestamp(rawValue: message.id.connection.epoch).milliseconds >= start.date
    }

    private func copy(_ table: StorageTable, where isWanted: (StoredValue) -> Bool) async throws {
        try await self.source.forEachPage(of: table, limit: Self.pageCount) { page in
            let changes = page.filter(isWanted).map(StorageChange.put)
            if !changes.isEmpty { try await self.target.write(changes, isDurable: false) }
        }
    }
}
