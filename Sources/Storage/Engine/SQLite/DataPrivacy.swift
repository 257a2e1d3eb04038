#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

#if canImport(Glibc)
import Glibc
#else
import Darwin
#endif

/// Keeps stored messages and password hashes from the other accounts of the host.
///
/// The mode of the data directory cannot be relied on. An operator may have created it, and may share it with other
/// programs, so each of the node's own files and folders is private instead.
enum DataPrivacy {
    private static let prefixes: [String] =
        [SQLiteStorage.fileName, ChangeFile.name, DataReplacement.asidePrefix] + RetiredData.folderPrefixes
    private static let names: [String] = ["copies", "lock", DataReplacement.draftName]

    /// Creates a database file, which SQLite would make readable to everybody. Its logs then get the same mode.
    static func createFile(_ path: String) {
        // An existing file must not be opened, because closing it would release this process's locks on it. SQLite
        // reports any other failure.
        let file: CInt = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        if file >= 0 { close(file) }
    }

    /// Removes the access of other accounts from the node's existing files and folders.
    static func correct(_ directory: String) {
        // Opening the database reports a directory that cannot be read.
        let entries: [String] = (try? FileManager.default.contentsOfDirectory(atPath: directory)) ?? []
        for name in entries where Self.names.contains(name) || Self.prefixes.contains(where: name.hasPrefix) {
            let path: String = "\(directory)/\(name)"
            var status = stat()
            // Some file systems have no modes, and a failure there must not keep the node from starting.
            guard lstat(path, &status) == 0, status.st_mode & S_IFMT != S_IFLNK, status.st_mode & 0o077 != 0,
                status.st_uid == geteuid()
            else { continue }
            chmod(path, status.st_mode & 0o7700)
        }
    }
}
