package import DunlinFiles

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A backup of a data directory, from which a node can be started. The original node can keep running during the
/// backup, and is not slowed down.
package struct DataBackup: Sendable, Equatable {
    /// The absolute path of the copy.
    package var path: String
    /// The name of the original node.
    package var node: String
    /// The total size of the backup's files.
    package var bytes: Int

    /// The file in a backup that holds the host's settings. A file of this name in a data directory is never copied,
    /// because it could be out of date or could have been written by the service's user.
    package static let settingsName: String = "invitation"

    /// The prefix of the database's files: the database itself, its write-ahead log, and corrupt files that were set
    /// aside.
    private static let database = SQLiteStorage.fileName
    /// The stored alerts and their temporary files, which concern only the original host.
    private static let alerts: String = "alerts.json"
    /// Files that a backup omits. Every node or file system creates most of them itself. Replicas of other nodes would
    /// be out of date, cached JWT keys may have been revoked, and the change log is applied to the backup's database
    /// instead.
    private static let left: Set<String> = [
        "copies", "jwks.cache", "lock", "lost+found", "release-address", ChangeFile.name, DataReplacement.draftName,
        Self.settingsName,
    ]

    private static let permissionAdvice: String =
        "run the backup as its owner or as root, and check that the node's user owns the data directory's files"

    /// Creates the backup.
    ///
    /// - Parameters:
    ///   - directory: the data directory.
    ///   - path: the location of the backup, which must not exist yet.
    ///   - keepsRetained: whether to include the retained messages.
    ///   - reader: the permissions for the data directory; nil to choose them by its path.
    /// - Throws: `BackupError`. After an error, no backup exists and nothing else has changed.
    package static func make(
        of directory: String,
        at path: String,
        keepsRetained: Bool,
        reader: PathAccess? = nil
    ) throws -> DataBackup {
        let reader = reader ?? PathAccess(inside: directory)
        let database = "\(directory)/\(Self.database)"
        try reader.perform {
            guard access(database, F_OK) != 0 else { return }
            throw BackupError(
                errno == ENOENT ? "\(directory) contains no Dunlin database" : "\(database): \(Self.reason)"
            )
        }
        let location = try BackupLocation(path)
        do {
            try Self.requireApart(location, from: directory)
            let copy = "\(location.draft)/\(Self.database)"
            let node = try Self.mapErrors(of: database) {
                try SQLiteBackup.copy(
                    database,
                    reader: reader,
                    readChangeLog: { try ChangeFile.contents(in: directory) ?? [] },
                    to: copy,
                    keepsRetained: keepsRetained,
                    onSize: location.requireRoom
                )
            }
            try FileCopy.settle(copy)
            var bytes = FileCopy.size(of: copy)
            let others = try reader.perform { try FileCopy.names(directory) }.filter {
                ![Self.database, Self.alerts, DataReplacement.asidePrefix].contains(where: $0.hasPrefix)
                    && !Self.left.contains($0)
            }
            for name in others {
                bytes += try FileCopy.copy(
                    "\(directory)/\(name)",
                    to: "\(location.draft)/\(name)",
                    reader: reader,
                    writer: .own
                )
            }
            // On a case-insensitive file system, a copied file whose name differs only in case could pass for the
            // settings file, so remove it.
            FileCopy.remove("\(location.draft)/\(Self.settingsName)")
            DurableFile.syncDirectoryIfPossible(location.draft)
            try location.finish()
            return DataBackup(path: FileCopy.realPath(location.path) ?? location.path, node: node, bytes: bytes)
        } catch {
            location.abandon()
            throw error
        }
    }

    /// Rejects a location inside the data directory, where each backup would contain the earlier ones.
    private static func requireApart(_ location: BackupLocation, from directory: String) throws {
        guard let draft = FileCopy.realPath(location.draft), let data = FileCopy.realPath(directory) else { return }
        guard draft.hasPrefix(data + "/") else { return }
        throw BackupError(
            "\(location.path) is inside the data directory; choose another location, preferably on another disk"
        )
    }

    private static func mapErrors<Value>(of database: String, _ body: () throws -> Value) throws -> Value {
        do {
            return try body()
        } catch let error as SystemCallError {
            let remedy: String = error.code == EACCES ? "; \(Self.permissionAdvice)" : ""
            throw BackupError("cannot back up \(database): cannot read \(ChangeFile.name): \(error)\(remedy)")
        } catch let error as DatabaseError {
            let reason =
                switch error.kind {
                case .full: "the destination file system is full"
                case .cannotOpen: "it cannot be opened; \(Self.permissionAdvice)"
                case .corrupt:
                    "it is corrupt; start a node with it to recover the readable data"
                default: error.description
                }
            throw BackupError("cannot back up \(database): \(reason)")
        }
    }

    package static var reason: String { String(cString: strerror(errno)) }
}

/// Why a backup or restore failed.
package struct BackupError: Error, Equatable, CustomStringConvertible {
    /// A sentence that says what to do.
    package var description: String

    init(_ description: String) {
        self.description = description
    }
}
