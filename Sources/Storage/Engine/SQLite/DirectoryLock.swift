import DunlinFiles
import Synchronization

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Keeps other processes out of a data directory, which is created if necessary. The lock is released when the process
/// exits, even by a crash.
package final class DirectoryLock: Sendable {
    private struct State {
        /// The locked file's descriptor; negative once the lock is released.
        var descriptor: CInt
        /// The directory itself is locked, because there was no space for the lock file that other processes look for.
        var isTemporary = false
    }

    private let directory: String
    private let state: Mutex<State>

    /// - Throws: `StorageError` if another process holds the lock or the directory cannot be used.
    init(_ directory: String) throws(StorageError) {
        if mkdir(directory, 0o700) != 0, errno != EEXIST {
            throw .notUsable(path: directory, reason: Self.reason(errno, directory))
        }
        self.directory = directory
        self.state = Mutex(try Self.take(directory))
        DataPrivacy.correct(directory)
        // Without this sync, a power loss could remove a new directory with everything in it.
        DurableFile.syncDirectoryIfPossible(directory + "/..")
    }

    private static func take(_ directory: String) throws(StorageError) -> State {
        let path = directory + "/lock"
        var state = State(descriptor: open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600))
        if state.descriptor < 0 {
            let number = errno
            guard WriteObstacle(number) != nil else {
                throw .notUsable(path: directory, reason: Self.reason(number, directory))
            }
            // An existing file can be locked even if nothing can be written.
            state.descriptor = open(path, O_RDONLY | O_CLOEXEC)
            if state.descriptor < 0 {
                state = State(descriptor: open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC), isTemporary: true)
            }
            guard state.descriptor >= 0 else {
                throw .notUsable(path: directory, reason: Self.reason(number, directory))
            }
        }
        do throws(SystemCallError) {
            try FileLock.acquireNow(state.descriptor, mode: .exclusive)
        } catch {
            let number: CInt = error.code
            close(state.descriptor)
            throw number == EWOULDBLOCK
                ? .inUse(path: directory) : .notUsable(path: directory, reason: Self.reason(number, directory))
        }
        return state
    }

    /// Creates the lock file, if it is missing, before anything is written.
    package func settle() throws(StorageError) {
        guard self.state.withLock({ $0.isTemporary }) else { return }
        let new = try Self.take(self.directory)
        self.state.withLock { state in
            close(state.descriptor)
            state = new
        }
    }

    /// Whether any process has ever locked the directory.
    static func wasUsed(_ directory: String) -> Bool { access(directory + "/lock", F_OK) == 0 }

    package enum Use {
        case free
        /// Another process has the lock.
        case inUse
    }

    /// Checks whether the directory could be locked, now or when the process that has the lock ends. Changes nothing.
    ///
    /// - Throws: `StorageError` if the directory cannot be used.
    package static func check(_ directory: String) throws(StorageError) -> Use {
        // Appending "/." makes the check fail unless the path is a directory. A node can start even if the disk is
        // temporarily unwritable.
        if access(directory + "/.", R_OK | W_OK | X_OK) != 0, WriteObstacle(errno) == nil {
            let number = errno
            guard number == ENOENT, access(Self.parent(of: directory), W_OK | X_OK) == 0 else {
                throw .notUsable(path: directory, reason: Self.reason(number == ENOENT ? errno : number, directory))
            }
            return .free
        }
        let path = directory + "/lock"
        var descriptor = open(path, O_RDWR | O_CLOEXEC)
        if descriptor < 0, WriteObstacle(errno) != nil { descriptor = open(path, O_RDONLY | O_CLOEXEC) }
        guard descriptor >= 0 else {
            guard errno == ENOENT else { throw .notUsable(path: directory, reason: Self.reason(errno, directory)) }
            return .free
        }
        defer { close(descriptor) }
        // A shared lock, so that two checks at the same time do not disturb each other.
        do throws(SystemCallError) {
            try FileLock.acquireNow(descriptor, mode: .shared)
            return .free
        } catch {
            return error.code == EWOULDBLOCK ? .inUse : .free
        }
    }

    private static func parent(of directory: String) -> String {
        let names = directory.split(separator: "/").dropLast().joined(separator: "/")
        return directory.hasPrefix("/") ? "/" + names : names.isEmpty ? "." : names
    }

    /// Unlocks the directory.
    package func release() {
        self.state.withLock { state in
            if state.descriptor >= 0 { close(state.descriptor) }
            state.descriptor = -1
        }
    }

    deinit {
        self.release()
    }

    /// Throws if this process's user may not read and write the files, as happens after root has restored them.
    static func requireOwnership(of files: [String], in directory: String) throws(StorageError) {
        for file in files where access("\(directory)/\(file)", R_OK | W_OK) != 0 && errno == EACCES {
            throw .notUsable(path: directory, reason: Self.reason(EACCES, directory))
        }
    }

    private static func reason(_ number: CInt, _ directory: String) -> String {
        switch number {
        case EACCES, EPERM:
            """
            the directory or a file in it is not readable and writable; make the node's user its owner: chown -R \
            \(geteuid()) \(directory)
            """
        case ENOENT: "the parent directory does not exist"
        case ENOTDIR: "the path or one of its parents is not a directory"
        default: WriteObstacle(number).map { "\($0.text); \($0.remedy)" } ?? String(cString: strerror(number))
        }
    }
}
