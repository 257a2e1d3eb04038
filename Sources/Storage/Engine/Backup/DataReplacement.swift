import DunlinFiles

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Moves the contents of a stopped node's data directory aside, and fills the directory from a backup. If the process
/// runs as root, it accesses the files with the permissions that `PathAccess` chooses.
package struct DataReplacement {
    static let asidePrefix: String = "set-aside-"
    static let draftName: String = "restoring"

    private let directory: String
    private let keeps: Set<String>
    private var writer: PathAccess { PathAccess(inside: self.directory) }
    private var draft: String { "\(self.directory)/\(Self.draftName)" }

    /// - Parameter keeping: the names of files that are neither set aside nor restored.
    package init(in directory: String, keeping: Set<String>) {
        self.directory = directory
        self.keeps = keeping.union(["lock", "lost+found", Self.draftName])
    }

    /// Copies a backup into a folder of the data directory. The node may still be running.
    package func prepare(from backup: String) throws {
        let (reader, writer) = (PathAccess(inside: backup), self.writer)
        try writer.perform {
            FileCopy.remove(self.draft)
            guard mkdir(self.draft, 0o700) == 0 else { throw BackupError("\(self.draft): \(DataBackup.reason)") }
        }
        var owner = stat()
        stat(self.directory, &owner)
        do {
            for name in try reader.perform({ try self.names(in: backup) }) where name != DataBackup.settingsName {
                _ = try FileCopy.copy("\(backup)/\(name)", to: "\(self.draft)/\(name)", reader: reader, writer: writer)
            }
            try writer.perform { try Self.give(self.draft, to: owner) }
        } catch {
            try writer.perform { FileCopy.remove(self.draft) }
            throw error
        }
    }

    /// Moves the present data into a new folder.
    ///
    /// - Returns: that folder; nil if there was nothing to move.
    /// - Throws: `StorageError.inUse` if a node is running.
    package func setAside() throws -> String? { try self.writer.perform(self.moveToNewFolder) }

    private func moveToNewFolder() throws -> String? {
        guard try DirectoryLock.check(self.directory) == .free else { throw StorageError.inUse(path: self.directory) }
        let names = try self.names(in: self.directory)
        guard !names.isEmpty else { return nil }
        var number = 1
        while mkdir("\(self.directory)/\(Self.asidePrefix)\(number)", 0o700) != 0 {
            guard errno == EEXIST else { throw BackupError("\(self.directory): \(DataBackup.reason)") }
            number += 1
        }
        let folder = "\(self.directory)/\(Self.asidePrefix)\(number)"
        try Self.move(names, from: self.directory, to: folder)
        return folder
    }

    /// Puts the prepared backup in place. `setAside` must come first.
    package func install() throws {
        try self.writer.perform {
            try Self.move(self.names(in: self.draft), from: self.draft, to: self.directory)
            FileCopy.remove(self.draft)
        }
    }

    private func names(in folder: String) throws -> [String] {
        try FileCopy.names(folder).filter { !self.keeps.contains($0) && !$0.hasPrefix(Self.asidePrefix) }
    }

    /// Moves files between folders. The database moves last, so that an interrupted move is recognized as unfinished.
    private static func move(_ names: [String], from source: String, to target: String) throws {
        for name in names.filter({ $0 != SQLiteStorage.fileName }) + names.filter({ $0 == SQLiteStorage.fileName }) {
            try DurableFile.move("\(source)/\(name)", to: "\(target)/\(name)")
        }
        try DurableFile.syncDirectory(target)
        try DurableFile.syncDirectory(source)
    }

    /// Changes the owner of a path recursively, if the process runs as root. A directory changes after its contents,
    /// because its new owner could otherwise replace them with links meanwhile.
    private static func give(_ path: String, to owner: stat) throws {
        var status = stat()
        if lstat(path, &status) == 0, status.st_mode & S_IFMT == S_IFDIR {
            for name in try FileCopy.names(path) { try Self.give("\(path)/\(name)", to: owner) }
        }
        guard geteuid() != 0 || lchown(path, owner.st_uid, owner.st_gid) == 0 else {
            throw BackupError("\(path): \(DataBackup.reason)")
        }
    }
}
