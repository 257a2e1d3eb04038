import DunlinFiles

#if canImport(Glibc)
import Glibc
#else
import Darwin
#endif

/// Sets aside the contents of a data directory that its cluster has replaced or forgotten.
///
/// The running node requests the move by creating an empty folder. The next start moves the files into that folder and
/// only then renames it, so a power loss in between cannot leave a part of the old data in use. The new database is
/// written before the old files are moved, and is put in place last.
package enum RetiredData {
    private static let pendingName: String = "retiring"
    private static let recentName: String = "retiring-kept"
    private static let prefix: String = "retired-"
    static let folderPrefixes: [String] = [Self.pendingName, Self.prefix]
    private static let contents: [String] =
        ["", "-wal", "-shm"].map { SQLiteStorage.fileName + $0 } + [ChangeFile.name, "copies"]

    package static func request(in directory: String) throws {
        guard mkdir("\(directory)/\(Self.pendingName)", 0o700) == 0 || errno == EEXIST else {
            throw SystemCallError.last
        }
        try DurableFile.syncDirectory(directory)
    }

    /// - Parameter copy: writes the data that stays in use into a database in another folder.
    /// - Returns: the folder that now has the old data; nil if no move was requested.
    package static func moveIfRequested(
        in directory: String,
        keeping copy: (_ directory: String, _ folder: String) async throws -> Void
    ) async throws -> String? {
        let (pending, recent) = ("\(directory)/\(Self.pendingName)", "\(directory)/\(Self.recentName)")
        let (database, newDatabase) = ("\(directory)/\(SQLiteStorage.fileName)", "\(recent)/\(SQLiteStorage.fileName)")
        let isRequested = access(pending, F_OK) == 0
        guard isRequested || access(newDatabase, F_OK) == 0 && access(database, F_OK) != 0 else { return nil }
        // The new database is written before the old one is moved. If the old one is gone, the new one is therefore
        // complete already.
        if access(database, F_OK) == 0 {
            FileCopy.remove(recent)
            try await copy(directory, recent)
            try FileCopy.settle(newDatabase)
            try DurableFile.syncDirectory(recent)
            try DurableFile.syncDirectory(directory)
        }
        let lock = try DirectoryLock(directory)
        defer { lock.release() }
        let folder = isRequested ? try Self.setAside(directory, through: pending) : nil
        if access(newDatabase, F_OK) == 0 { try DurableFile.move(newDatabase, to: database) }
        try DurableFile.syncDirectory(directory)
        FileCopy.remove(recent)
        return folder
    }

    private static func setAside(_ directory: String, through pending: String) throws -> String {
        for name in Self.contents where access("\(directory)/\(name)", F_OK) == 0 {
            try DurableFile.move("\(directory)/\(name)", to: "\(pending)/\(name)")
        }
        try DurableFile.syncDirectory(pending)
        try DurableFile.syncDirectory(directory)
        var number: Int = 1
        while access("\(directory)/\(Self.prefix)\(number)", F_OK) == 0 { number += 1 }
        let folder: String = "\(directory)/\(Self.prefix)\(number)"
        try DurableFile.move(pending, to: folder)
        try DurableFile.syncDirectory(directory)
        return folder
    }

    /// The paths of the folders with data that was set aside.
    package static func folders(in directory: String) -> [String] {
        ((try? FileCopy.names(directory)) ?? []).filter { $0.hasPrefix(Self.prefix) }.sorted().map {
            "\(directory)/\($0)"
        }
    }
}
