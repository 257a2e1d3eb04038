import DunlinFiles
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Replaces a corrupt database by one with its readable rows. No connection to it may be open.
struct DatabaseRepair: Sendable {
    let directory: String

    private var path: String { self.directory + "/" + SQLiteStorage.fileName }
    private var requestPath: String { self.path + ".suspect" }

    // MARK: Requests

    /// Whether corruption was found that the check at startup may miss.
    var isRequested: Bool { access(self.requestPath, F_OK) == 0 }

    /// Makes the next start repair the database. Returns false if the request cannot be stored.
    func request() -> Bool {
        let file: CInt = open(self.requestPath, O_WRONLY | O_CREAT | O_CLOEXEC, 0o600)
        guard file >= 0 else { return false }
        close(file)
        DurableFile.syncDirectoryIfPossible(self.directory)
        return true
    }

    /// Whether an error is due to single blocks of the database's files, on a disk that works otherwise.
    var hasUnreadableBlocks: Bool {
        DiskProbe.succeeds(in: self.directory)
            && ["-wal", ""].contains { (try? BlockReader.open(self.path + $0))?.hasUnreadableBlock() == true }
    }

    // MARK: Repairing

    /// Builds the new database next to the corrupt one, for `install`. If it does not fit, the database is repaired in
    /// place, or as a last resort only its settings are copied.
    ///
    /// - Throws: `StorageError`. The corrupt database is then still in place.
    func rebuild() async throws {
        do {
            guard DiskProbe.succeeds(in: self.directory), self.request() else {
                throw StorageError.failed(reason: WriteObstacle.find(in: self.directory)?.text ?? "the disk is failing")
            }
            try self.replaceUnreadableFiles()
            do {
                try await self.writeDraft(of: StorageTable.allCases)
            } catch let error as DatabaseError where self.isLackOfSpace(error) {
                _ = try CorruptDatabase.beginDraft(self.path)
                if try await self.repairInPlace() { return }
                try await self.writeDraft(of: [.settings])
            }
            // Rows that were skipped while the whole disk failed may be intact.
            guard DiskProbe.succeeds(in: self.directory) else {
                throw StorageError.failed(reason: "the disk is failing")
            }
            try CorruptDatabase.makeReplacement(of: self.path)
        } catch {
            // An incomplete draft only wastes space.
            _ = try? CorruptDatabase.beginDraft(self.path)
            let reason: String = (error as? DatabaseError).map(SQLiteStorage.reason) ?? plainDescription(of: error)
            throw StorageError.notUsable(
                path: self.path,
                reason: "the database is corrupt and cannot be replaced: \(reason)"
            )
        }
    }

    private func isLackOfSpace(_ error: DatabaseError) -> Bool {
        error.kind == .full || WriteObstacle.find(in: self.directory) == .full
    }

    /// Deletes the corrupt rows. Returns false if SQLite's trees are corrupt too.
    private func repairInPlace() async throws -> Bool {
        do {
            let queue: DatabaseQueue = try DatabaseAccess.open(self.path, isDraft: true).queue
            defer { try? queue.close() }
            try await queue.run { database in
                try DatabaseCheck.run(on: database, verifiesRows: false)
                try Self.markIncomplete(database)
                for table in StorageTable.allCases.map(TableLayout.of) {
                    try database.execute(sql: "DELETE FROM \(table.name) WHERE \(try table.isCorrupt(in: database))")
                }
                let (generation, commits): (UInt64, UInt64) = (
                    try ChangeLogTable.generation(of: database), try ChangeLogTable.commits(of: database)
                )
                try self.complete(database, generation: generation, commits: commits)
            }
        } catch let error as DatabaseError where error.kind == .corrupt || error.isSchemaMismatch || error.isUnreadable
        {
            return false
        }
        _ = unlink(self.requestPath)
        return true
    }

    /// SQLite cannot open a database if its first page or any block of its write-ahead log is unreadable.
    private func replaceUnreadableFiles() throws {
        for (path, end) in [(self.path + "-wal", Int.max), (self.path, BlockReader.blockBytes)] {
            guard let file: BlockReader = try BlockReader.open(path), file.hasUnreadableBlock(before: end) else {
                continue
            }
            let draft: String = try CorruptDatabase.beginDraft(self.path)
            try file.copy(to: draft)
            // The old file stays if possible, so that the file system does not reuse its bad blocks for the new database.
            _ = unlink(path + ".unreadable")
            _ = link(path, path + ".unreadable")
            try DurableFile.move(draft, to: path)
        }
    }

    private func writeDraft(of tables: [StorageTable]) async throws {
        let queue: DatabaseQueue = try DatabaseAccess.open(CorruptDatabase.beginDraft(self.path), isDraft: true).queue
        do {
            try await queue.run { try self.salvage(tables, into: $0) }
        } catch {
            // The first error is the one to report.
            try? queue.close()
            throw error
        }
        // Closing moves the whole log into the database.
        try queue.close()
    }

    private func salvage(_ tables: [StorageTable], into target: Database) throws {
        // Only the last transactions are synced, which also covers the earlier ones.
        try target.setSyncsCommits(false)
        var (generation, commits): (UInt64, UInt64) = (0, 1)
        // If the corrupt database cannot be opened, no rows are salvaged from it.
        if let source: Database = try? Database(path: self.path) {
            // This pragma makes SQLite ignore schema errors and read a file that is shorter than its header says.
            try? source.execute(sql: "PRAGMA writable_schema = ON")
            for table in tables {
                var salvage = TableSalvage(table, from: source, to: target)
                try salvage.run()
            }
            // If the generation is unreadable, the replay uses the generation that the log itself names.
            generation = (try? ChangeLogTable.generation(of: source)) ?? 0
            commits = (try? ChangeLogTable.commits(of: source)) ?? 1
        }
        try target.setSyncsCommits(true)
        try self.complete(target, generation: generation, commits: commits)
        try Self.markIncomplete(target)
    }

    /// Applies the intact part of the change log, then removes deliveries without a message and messages without a
    /// delivery.
    private func complete(_ database: Database, generation: UInt64, commits: UInt64) throws {
        let log: [UInt8] = try ChangeFile.contents(in: self.directory) ?? []
        let replay = ChangeLogReplay(log, generation: generation, commits: commits)
        try ChangeLogTable.fold(replay.writes + replay.laterWrites, into: database)
        try database.execute(
            sql: """
                DELETE FROM delivery WHERE message NOT IN (SELECT number FROM message);
                DELETE FROM message WHERE number NOT IN (SELECT message FROM delivery);
                """
        )
    }

    private static func markIncomplete(_ database: Database) throws {
        let mark = Stored.Setting(name: Stored.Setting.incompleteMarkName, value: "1")
        try SQLiteStatements.apply(.put(.setting(mark)), to: database)
    }

    /// Moves the corrupt database aside, and the new one into its place.
    ///
    /// - Returns: the corrupt one's new path.
    func install() throws -> String {
        do {
            // The new database exists, so the repair is completed even if the process ends now.
            _ = unlink(self.requestPath)
            let aside: String = try CorruptDatabase.install(self.path, changeLog: ChangeFile.path(in: self.directory))
            CorruptDatabase.removeCopies(of: self.path, in: self.directory, except: aside)
            return aside
        } catch {
            throw StorageError.notUsable(
                path: self.path,
                reason: "the database is corrupt and cannot be renamed: \(plainDescription(of: error))"
            )
        }
    }

    /// The number of rows in a repaired database, excluding the setting that marks it as incomplete.
    static func count(_ database: Database) throws -> Int {
        let name: String = Stored.Setting.incompleteMarkName
        let marks: Int = try database.integer("SELECT count(*) FROM setting WHERE name = '\(name)'") ?? 0
        return try StorageTable.allCases.reduce(-marks) { try $0 + SQLiteRows.count($1, database) }
    }
}

extension Stored.Setting {
    /// A repair adds this setting. The database may lack rows, so the replication position in it no longer holds.
    package static let incompleteMarkName: String = "incomplete"
}
