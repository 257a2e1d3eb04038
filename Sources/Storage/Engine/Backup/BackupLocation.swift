import DunlinFiles

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The temporary and final locations of a backup. An interrupted backup never has the final name.
struct BackupLocation {
    let path: String
    /// The temporary directory, readable only by its owner. It is next to the final location, so that it can be renamed
    /// atomically.
    let draft: String

    /// - Throws: `BackupError` if the path already exists, or the temporary directory cannot be created.
    init(_ path: String) throws {
        var path = path
        while path.count > 1, path.hasSuffix("/") { path.removeLast() }
        guard !path.isEmpty else { throw BackupError("a backup directory is required") }
        // A dangling symbolic link also occupies the name.
        var end: CChar = 0
        guard access(path, F_OK) != 0, readlink(path, &end, 1) < 0 else {
            throw BackupError("\(path) already exists; specify a new directory")
        }
        self.path = path
        // mkdtemp replaces the trailing XXXXXX.
        var template = Array("\(path).part-XXXXXX".utf8CString)
        guard mkdtemp(&template) != nil else { throw BackupError("cannot create \(path): \(DataBackup.reason)") }
        self.draft = template.withUnsafeBufferPointer { $0.baseAddress.map { String(cString: $0) } ?? "" }
    }

    /// - Throws: `BackupError` if the file system has less than `bytes` free. A backup must not fill the file system,
    ///   because a node that shares it could then store nothing.
    func requireRoom(for bytes: Int) throws {
        var status = statvfs()
        // If the free space is unknown, the backup proceeds, and fails later if the disk fills up.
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
