import DunlinFiles

#if canImport(Glibc)
import Glibc
#elseif canImport(Musl)
import Musl
#elseif canImport(Darwin)
import Darwin
#endif

/// Where a copy is being made, and its final place. If the copy is interrupted, nothing has the final name.
struct BackupPlace {
    let path: String
    /// The directory in which it is made, readable for its owner only. It lies beside the final place, so that one step
    /// can rename it.
    let draft: String

    /// - Throws: `BackupError` if something has that name already, or nothing can be created there.
    init(_ path: String) throws {
        var path = path
        while path.count > 1, path.hasSuffix("/") { path.removeLast() }
        guard !path.isEmpty else { throw BackupError("a backup directory is required") }
        // A link that leads nowhere also takes the name.
        var end: CChar = 0
        guard access(path, F_OK) != 0, readlink(path, &end, 1) < 0 else {
            throw BackupError("\(path) already exists; specify a new directory")
        }
        self.path = path
        // mkdtemp replaces these six letters.
        var template = Array("\(path).part-XXXXXX".utf8CString)
        guard mkdtemp(&template) != nil else { throw BackupError("cannot create \(path): \(DataBackup.reason)") }
        self.draft = template.withUnsafeBufferPointer { $0.baseAddress.map { String(cString: $0) } ?? "" }
    }

    /// - Throws: `BackupError` if the file system lacks room for so many bytes. A copy must not fill it up: a node on
    ///   the same one could store nothing more.
    func requireRoom(for bytes: Int) throws {
        var status = statvfs()
        // If the system does not tell, the copy will fail when there is no room.
        guard statvfs(self.draft, &status) == 0 else { return }
        let (free, isHuge) = UInt64(status.f_bavail).multipliedReportingOverflow(by: UInt64(status.f_frsize))
        guard !isHuge, free < bytes else { return }
        throw BackupError(
            "\(self.path): not enough disk space; \(free >> 20) MiB available, \((bytes >> 20) + 1) MiB required"
        )
    }

    /// Gives the complete copy its final name.
    func finish() throws {
        do throws(SystemCallError) {
            try DurableFile.move(self.draft, to: self.path)
        } catch {
            throw BackupError("cannot rename the finished backup to \(self.path): \(error.description)")
        }
        DurableFile.syncDirectoryIfPossible(self.path + "/..")
    }

    /// Removes an incomplete copy.
    func abandon() {
        FileCopy.remove(self.draft)
    }
}
