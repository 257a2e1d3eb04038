import DunlinFiles

/// A data directory's database and change log, checked and if necessary repaired.
struct OpenedDatabase: Sendable {
    let access: DatabaseAccess
    let changeLog: ChangeLog
    /// Whether all rows are known to be intact.
    let isVerified: Bool
    var corruption: SQLiteStorage.Corruption?

    /// The directory must be locked.
    ///
    /// - Throws: `StorageError`.
    static func open(_ repair: DatabaseRepair, checkTime: Duration, isShrinkable: Bool) async throws -> OpenedDatabase {
        let directory: String = repair.directory
        let path: String = directory + "/" + SQLiteStorage.fileName
        var reason: String = "the process exited while the database was being replaced"
        if !CorruptDatabase.hasReplacement(path) {
            do {
                guard !repair.isRequested else {
                    throw DatabaseError.corruption("an earlier process has found corruption")
                }
                let access: DatabaseAccess = try DatabaseAccess.open(path, isShrinkable: isShrinkable)
                return try await Self.recover(directory, access, checkTime: checkTime)
            } catch let error as DatabaseError {
                guard
                    error.kind == .corrupt || error.isSchemaMismatch || error.isUnreadable && repair.hasUnreadableBlocks
                else { return try await Self.openToRead(directory, checkTime: checkTime, after: error) }
                reason = error.message
                try await repair.rebuild()
            }
        }
        let aside: String = CorruptDatabase.hasReplacement(path) ? try repair.install() : path
        do {
            var opened: OpenedDatabase = try await Self.recover(directory, DatabaseAccess.open(path), checkTime: nil)
            let kept: Int = try await opened.access.queue.run { try DatabaseRepair.count($0) }
            opened.corruption = SQLiteStorage.Corruption(reason: reason, path: aside, recoveredValues: kept)
            return opened
        } catch let error as DatabaseError {
            throw StorageError.notUsable(path: directory, reason: SQLiteStorage.reason(error))
        }
    }

    /// Replays the change log, and applies it if the database is writable.
    ///
    /// - Parameter checkTime: nil for a database that needs no check.
    private static func recover(
        _ directory: String,
        _ access: DatabaseAccess,
        checkTime: Duration?
    ) async throws -> OpenedDatabase {
        do {
            let isVerified: Bool = try await access.queue.run { database in
                try checkTime.map { try DatabaseCheck.runAtStartup(on: database, within: $0) } ?? true
            }
            let changeLog: ChangeLog = try await access.queue.run { database in
                var changeLog = try ChangeLog(in: directory, of: database)
                guard access.log != nil else { return changeLog }
                changeLog.retire(database)
                let volume: DiskSpace = DiskSpace.volume(at: directory) ?? DiskSpace(total: .max, free: .max)
                // After a failure, the next start tries again.
                try? RowChecksum.addMissing(to: database, freeBytes: volume.free)
                return changeLog
            }
            return OpenedDatabase(access: access, changeLog: changeLog, isVerified: isVerified)
        } catch {
            // The first error is the one to report.
            try? access.queue.close()
            guard let error = error as? SystemCallError else { throw error }
            throw StorageError.notUsable(path: directory, reason: "cannot read \(ChangeFile.name): \(error)")
        }
    }

    private static func openToRead(
        _ directory: String,
        checkTime: Duration,
        after error: DatabaseError
    ) async throws -> OpenedDatabase {
        guard let obstacle: WriteObstacle = WriteObstacle.find(in: directory) else {
            throw StorageError.notUsable(path: directory, reason: SQLiteStorage.reason(error))
        }
        guard let access: DatabaseAccess = DatabaseAccess.openToRead(directory + "/" + SQLiteStorage.fileName) else {
            throw StorageError.notUsable(
                path: directory,
                reason:
                    """
                    \(obstacle.text), so the database cannot be created or upgraded; \(obstacle.remedy), or use \
                    another directory
                    """
            )
        }
        do {
            return try await Self.recover(directory, access, checkTime: checkTime)
        } catch is DatabaseError {
            throw StorageError.notUsable(
                path: directory,
                reason:
                    """
                    its database is corrupt and \(obstacle.text); \(obstacle.remedy) so that the database can be \
                    rebuilt
                    """
            )
        }
    }
}
