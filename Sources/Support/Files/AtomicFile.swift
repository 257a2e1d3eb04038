#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Replaces files as a whole: readers find the old or the new content, even after a loss of power.
package enum AtomicFile {
    /// Runs `body` under an advisory lock on the file's directory, which excludes other callers of this method.
    ///
    /// - Parameter path: the file that `body` reads and replaces.
    package static func withLock(_ path: String, _ body: () throws -> Void) throws {
        // Lock the directory, because each replacement creates a new file, which would not inherit a lock.
        let directory = open(Self.directory(of: Self.resolved(path)), O_RDONLY | O_CLOEXEC)
        guard directory >= 0 else { throw TextFile.Failure.last }
        defer { close(directory) }
        do throws(SystemCallError) {
            try FileLock.acquire(directory)
        } catch {
            throw TextFile.Failure.system(error.description)
        }
        try body()
    }

    /// Writes a file that only its owner may read. If the directory has `g+s`, the directory's group may read it too. A
    /// file that root creates is given to the directory's owner, so that a service's user can read it.
    ///
    /// The new content goes into a temporary file, which is then renamed. An existing file keeps its owner, group and
    /// mode. A symbolic link stays, and its target is replaced.
    package static func replace(_ path: String, with text: String) throws(TextFile.Failure) {
        let target = Self.resolved(path)
        let access = FileAccess(ofFile: target) ?? FileAccess(newIn: Self.directory(of: target))
        // mkstemp replaces these six letters.
        var template = Array("\(target).XXXXXX".utf8CString)
        // mkstemp creates the file with mode 0600.
        let file = mkstemp(&template)
        guard file >= 0 else { throw .last }
        let temporary = template.withUnsafeBufferPointer { $0.baseAddress.map { String(cString: $0) } ?? "" }
        do throws(SystemCallError) {
            defer { close(file) }
            try DurableFile.writeAll(Array(text.utf8), to: file)
            try access?.apply(to: file)
            try DurableFile.sync(file)
            try DurableFile.move(temporary, to: target)
        } catch {
            unlink(temporary)
            throw .system(error.description)
        }
        DurableFile.syncDirectoryIfPossible(Self.directory(of: target))
    }

    /// The file that symbolic links lead to; the path itself if there is no file yet.
    package static func resolved(_ path: String) -> String {
        guard let real = realpath(path, nil) else { return path }
        defer { free(real) }
        return String(cString: real)
    }

    private static func directory(of path: String) -> String {
        let parts = path.split(separator: "/", omittingEmptySubsequences: false).dropLast()
        return parts.isEmpty ? "." : parts.joined(separator: "/") + "/"
    }
}

/// The owner, group and mode of a file.
private struct FileAccess {
    private let owner: uid_t
    private let group: gid_t
    private let mode: mode_t

    /// Returns nil for a dangling symbolic link, whose attributes are of no use.
    private init?(_ path: String, mode: (mode_t) -> mode_t) {
        guard let facts = FileFacts(path), facts.kind != .symbolicLink,
            let owner = facts.owner.flatMap(uid_t.init(exactly:)),
            let group = facts.group.flatMap(gid_t.init(exactly:)),
            let found = facts.mode.flatMap(mode_t.init(exactly:))
        else { return nil }
        self.owner = owner
        self.group = group
        self.mode = mode(found)
    }

    /// - Returns: nil if there is no such file.
    init?(ofFile path: String) {
        self.init(path) { $0 & 0o777 }
    }

    /// The access for a new file, derived from its directory's owner, group and set-group-ID bit.
    init?(newIn directory: String) {
        self.init(directory) { $0 & 0o2000 == 0 ? 0o600 : 0o640 }
    }

    func apply(to file: Int32) throws(SystemCallError) {
        // Only root may change a file's owner. Other users remain the owner, but may set a group that they belong to.
        if fchown(file, self.owner, self.group) != 0 { _ = fchown(file, uid_t.max, self.group) }
        guard fchmod(file, self.mode) == 0 else { throw .last }
    }
}
