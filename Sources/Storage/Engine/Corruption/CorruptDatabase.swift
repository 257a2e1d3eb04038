import DunlinFiles

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The file names of a corrupt database and its replacement. At every moment, at least one of the two exists in full.
enum CorruptDatabase {
    /// The database's files, by their suffixes.
    private static let suffixes = ["", "-wal", "-shm"]

    /// The path of the new database while it is being written, and once it is complete.
    private static func draft(_ path: String) -> String { path + ".draft" }
    private static func replacement(_ path: String) -> String { path + ".new" }

    /// Removes any earlier draft, and returns the path for a new one.
    static func beginDraft(_ path: String) throws -> String {
        for suffix in Self.suffixes where access(Self.draft(path) + suffix, F_OK) == 0 {
            guard unlink(Self.draft(path) + suffix) == 0 else { throw Self.failure() }
        }
        return Self.draft(path)
    }

    /// Renames the complete draft to the path of the replacement database.
    static func makeReplacement(of path: String) throws {
        guard access(Self.draft(path) + "-wal", F_OK) != 0 else {
            throw StorageError.failed(reason: "the write-ahead log of the new database was not checkpointed")
        }
        try Self.move(Self.draft(path), to: Self.replacement(path))
        try Self.synchroniseNames(path)
    }

    static func hasReplacement(_ path: String) -> Bool { access(Self.replacement(path), F_OK) == 0 }

    /// Replaces the corrupt database with the new one.
    ///
    /// - Returns: the corrupt database's new name, which contains the date.
    static func install(_ path: String, changeLog: String) throws -> String {
        let date = Self.dateText()
        var number = 1
        var aside = "\(path).damaged-\(date)"
        while access(aside, F_OK) == 0 {
            number += 1
            aside = "\(path).damaged-\(date)-\(number)"
        }
        for suffix in Self.suffixes where access(path + suffix, F_OK) == 0 {
            try Self.move(path + suffix, to: aside + suffix)
        }
        if access(changeLog, F_OK) == 0 { try Self.move(changeLog, to: aside + "-changes") }
        // The new database must never be found together with the log of the old one.
        try Self.synchroniseNames(path)
        try Self.move(Self.replacement(path), to: path)
        try Self.synchroniseNames(path)
        return aside
    }

    /// Deletes the files of earlier repairs, which an unattended node would accumulate.
    static func removeCopies(of path: String, in directory: String, except aside: String) {
        for file in ((try? FileCopy.names(directory)) ?? []).map({ "\(directory)/\($0)" })
        where file.hasPrefix(path + ".damaged-")
            && !(Self.suffixes + ["-changes"]).contains(where: { file == aside + $0 })
        {
            // If this fails, the next repair deletes the file.
            _ = unlink(file)
        }
    }

    private static func move(_ path: String, to target: String) throws {
        do throws(SystemCallError) {
            try DurableFile.move(path, to: target)
        } catch {
            throw StorageError.failed(reason: error.description)
        }
    }

    private static func synchroniseNames(_ path: String) throws {
        let parent = path.lastIndex(of: "/").map { String(path[...$0]) } ?? "."
        do throws(SystemCallError) {
            try DurableFile.syncDirectory(parent)
        } catch {
            throw StorageError.failed(reason: error.description)
        }
    }

    private static func failure() -> StorageError { .failed(reason: String(cString: strerror(errno))) }

    /// The current time in UTC, such as 20261127-201500.
    private static func dateText() -> String {
        var now = time(nil)
        var parts = tm()
        gmtime_r(&now, &parts)
        func two(_ number: CInt) -> String { number < 10 ? "0\(number)" : "\(number)" }
        return "\(1900 + parts.tm_year)\(two(parts.tm_mon + 1))\(two(parts.tm_mday))-"
            + "\(two(parts.tm_hour))\(two(parts.tm_min))\(two(parts.tm_sec))"
    }
}
