import DunlinClusterCore
import LocalBroker
import NIOCore

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// A replica's metadata. Each write stores it together with the changes.
struct ReplicaHeader: Hashable, Sendable {
    static let settingName = "copy"

    var primary: String
    /// The primary's boot epoch.
    var epoch: UInt64
    var position: ReplicaPosition
    var isComplete: Bool
    /// How far the primary's clock for message expiry was behind this node's.
    var shift: Int64 = 0
    /// The replica may lack acknowledged batches, because an earlier process stored it and no batch has arrived since,
    /// or because it was out of sync when it was promoted. This flag is not stored.
    var mayBeStale = false
    /// The replica has been promoted before, so it may have messages that its primary never had. Not stored.
    var wasPromoted: Bool = false
    /// The replica was found at startup, and was too large to be checked for corruption. Not stored.
    var isUnverified: Bool = false

    init(primary: String, epoch: UInt64, position: ReplicaPosition, isComplete: Bool, shift: Int64 = 0) {
        self.primary = primary
        self.epoch = epoch
        self.position = position
        self.isComplete = isComplete
        self.shift = shift
    }

    /// The process whose sessions these are.
    var process: NodeID { NodeID(name: self.primary, epoch: self.epoch) }

    /// Nil if the setting is malformed.
    init?(_ setting: Stored.Setting) {
        let fields = setting.value.split(separator: " ", maxSplits: 6, omittingEmptySubsequences: false)
        let numbers = fields.prefix(5).compactMap { UInt64($0) }
        guard numbers.count == 5, fields.count == 7, let shift = Int64(fields[5]) else { return nil }
        self.init(
            primary: String(fields[6]),
            epoch: numbers[0],
            position: ReplicaPosition(generation: numbers[1], batch: numbers[2], page: numbers[3]),
            isComplete: numbers[4] == 1,
            shift: shift
        )
    }

    var setting: Stored.Setting {
        let position = self.position
        let numbers = [self.epoch, position.generation, position.batch, position.page, self.isComplete ? 1 : 0]
        return Stored.Setting(
            name: Self.settingName,
            value: numbers.map { "\($0)" }.joined(separator: " ") + " \(self.shift) \(self.primary)"
        )
    }
}

/// One replica of a primary's storage, either complete or being filled.
struct StoredReplica: Sendable {
    typealias StorageFactory = @Sendable () -> any Storage

    private(set) var header: ReplicaHeader
    private(set) var storage: any Storage
    /// Nil if the replica is in memory.
    let directory: String?
    /// The replica's database has been repaired, so any data may be missing. The replica reports batch 0, and is merged
    /// with any other copy.
    private(set) var wasRepaired = false
    /// The sessions' numbers and the hashes of their clients.
    private var sessions: [UInt64: UInt64] = [:]
    /// Tells other threads which clients have sessions here.
    let clients = ClientIndex()
    /// The sizes of the messages in memory, by their numbers.
    private var messages: [UInt64: Int] = [:]
    private var messageBytes = 0

    /// The identifiers that were freed in the primary's storage since the replica was started.
    private(set) var freed = FreedIdentifiers(after: .max)

    /// How many of the primary's replica nodes precede this node. Set at promotion.
    var rank = 0
    /// When this process last heard from the primary. Set at promotion.
    var lastContact: NIODeadline?

    /// Creates an empty replica.
    ///
    /// - Parameter directory: where to store it; nil for memory. Any existing contents are deleted.
    init(_ header: ReplicaHeader, in directory: String?, factory: StorageFactory? = nil) async throws {
        self.header = header
        self.directory = directory
        guard let directory else {
            self.storage = factory?() ?? MemoryStorage()
            return
        }
        try? FileManager.default.removeItem(atPath: directory)
        try FileManager.default.createDirectory(
            atPath: directory,
            withIntermediateDirectories: true,
            attributes: [.posixPermissions: 0o700 as UInt]
        )
        Self.syncPath(to: directory)
        do {
            self.storage = try await SQLiteStorage.openShrinkable(directory: directory)
        } catch {
            // Remove the folder, because the next attempt uses a different one.
            try? FileManager.default.removeItem(atPath: directory)
            throw error
        }
    }

    /// Makes the folders between the data directory and a replica survive a power loss.
    static func syncPath(to directory: String) {
        for parent in ["/../../..", "/../..", "/.."] { DurableFile.syncDirectoryIfPossible(directory + parent) }
    }

    /// Opens a replica that an earlier process has stored; nil if nothing was written to it.
    init?(in directory: String, onCorruption: (SQLiteStorage.Corruption) -> Void = { _ in }) async throws {
        let storage: SQLiteStorage = try await SQLiteStorage.open(directory: directory)
        if let corruption: SQLiteStorage.Corruption = storage.corruption { onCorruption(corruption) }
        try await self.init(storage: storage, directory: directory)
    }

    init?(storage: any Storage, directory: String?) async throws {
        var header: ReplicaHeader?
        var wasPromoted: Bool = false
        var isIncomplete: Bool = false
        try await storage.forEachPage(of: .settings) { page in
            for case .setting(let setting) in page where !setting.isReplicated {
                switch setting.name {
                case ReplicaHeader.settingName: header = ReplicaHeader(setting)
                case Stored.Setting.incompleteMarkName: isIncomplete = true
                default: wasPromoted = true
                }
            }
        }
        guard let header else {
            try await storage.close()
            return nil
        }
        self.header = header
        self.header.mayBeStale = true
        self.header.wasPromoted = wasPromoted
        self.storage = storage
        self.directory = directory
        self.header.isUnverified = (storage as? SQLiteStorage)?.isVerified == false
        if isIncomplete { self.markRepaired() }
        try await storage.forEachPage(of: .sessions) { page in
            for value in page { self.note(.put(value)) }
        }
    }

    /// Opens the storage again after `close`, which repairs it if necessary.
    mutating func reopen() async throws {
        guard let directory = self.directory else { return }
        let storage: SQLiteStorage = try await SQLiteStorage.open(directory: directory)
        self.storage = storage
        if storage.corruption != nil { self.markRepaired() }
    }

    mutating func markRepaired() {
        self.wasRepaired = true
        self.header.mayBeStale = true
        self.header.position.batch = 0
    }

    /// Set if corruption has been found since the storage was opened.
    var corruption: SQLiteStorage.Corruption? {
        guard case .corrupt(let reason)? = (self.storage as? SQLiteStorage)?.health else { return nil }
        return SQLiteStorage.Corruption(reason: reason, path: self.directory ?? "", recoveredValues: 0)
    }

    var needsRepair: Bool { self.corruption != nil }

    mutating func markStale() {
        self.header.mayBeStale = true
    }

    /// Applies all changes, or throws and applies none.
    mutating func apply(_ batch: ReplicaReceiver.Batch, shift: Int64 = 0) async throws {
        var header = self.header
        header.shift = shift
        header.position = batch.position
        header.mayBeStale = false
        header.isUnverified = false
        if batch.isLast { header.isComplete = true }
        // Acknowledgements do not wait for a replica's sync, which `HostedReplicas` schedules.
        try await self.storage.write(batch.changes + [.put(.setting(header.setting))], isDurable: false)
        if batch.isFirst { self.freed = FreedIdentifiers(after: batch.position.batch) }
        self.header = header
        for change in batch.changes {
            self.note(change)
            self.freed.note(change, in: batch.position.batch)
        }
    }

    /// Frees the tables that have an entry for each session, except `clients`. Call it once a promoted replica has
    /// loaded the sessions. No batch may be applied afterwards.
    mutating func discardSessionTables() {
        self.freed = FreedIdentifiers(after: .max)
        self.sessions = [:]
    }

    /// Reads the same key range from the replica, and compares the keys.
    func difference(from page: ReplicaComparison) async throws -> ReplicaComparison.Difference? {
        var found: [StorageKey] = []
        while found.count < page.count {
            let remaining = page.count - found.count
            let values = try await self.storage.read(page.table, after: found.last ?? page.after, limit: remaining)
            guard !values.isEmpty else { break }
            found += values.map(\.key)
        }
        return page.difference(from: found)
    }

    private mutating func note(_ change: StorageChange) {
        switch change {
        case .put(.session(let session)):
            let client = StableHash.hash(session.clientID)
            if self.sessions.updateValue(client, forKey: session.number) == nil { self.clients.add(client) }
        case .delete(.session(let number)), .deleteSession(let number):
            if let client = self.sessions.removeValue(forKey: number) { self.clients.remove(client) }
        case .put(.message(let message)) where self.directory == nil:
            let before = self.messages.updateValue(message.record.count, forKey: message.number)
            self.messageBytes += message.record.count - (before ?? 0)
        case .delete(.message(let number)): self.messageBytes -= self.messages.removeValue(forKey: number) ?? 0
        default: break
        }
    }

    /// - Parameter bytes: the replica's size, if it is already known.
    func status(bytes: UInt64? = nil) -> ReplicaStatus.HostedReplica {
        ReplicaStatus.HostedReplica(
            primary: self.header.primary,
            isComplete: self.header.isComplete,
            batch: self.header.position.batch,
            sessions: self.sessions.count,
            bytes: bytes ?? self.bytes
        )
    }

    /// The size of the replica's files, or of its messages if it is in memory.
    private var bytes: UInt64 {
        guard let directory = self.directory else { return UInt64(self.messageBytes) }
        // The directory may have been deleted.
        let names = (try? FileManager.default.contentsOfDirectory(atPath: directory)) ?? []
        return names.reduce(0) { $0 + UInt64(FileCopy.size(of: "\(directory)/\($1)")) }
    }

    /// Closes the storage without deleting it.
    func close() async {
        // All confirmed batches have been written, so an error can be ignored.
        try? await self.storage.close()
    }

    func delete() async {
        await self.close()
        // Files that cannot be removed now are removed when the next replica is complete.
        if let directory = self.directory { try? FileManager.default.removeItem(atPath: directory) }
    }
}
