#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The file of `--log-file`.
struct LogFile: Sendable {
    let path: String

    /// Opens or creates the file that is currently at this path.
    func openForAppending() throws(NodeError) -> Int32 {
        // Without O_NONBLOCK a named pipe without a reader would block the node for ever.
        let descriptor = open(self.path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC | O_NONBLOCK, 0o640)
        guard descriptor >= 0 else { throw self.lastError }
        _ = fcntl(descriptor, F_SETFL, O_APPEND)
        return descriptor
    }

    /// Checks that the file could be opened or created, without changing anything.
    func check() throws(NodeError) {
        let descriptor = open(self.path, O_WRONLY | O_CLOEXEC | O_NONBLOCK)
        guard descriptor < 0 else {
            close(descriptor)
            return
        }
        guard errno == ENOENT else { throw self.lastError }
        let folder = self.path.lastIndex(of: "/").map { String(self.path[...$0]) } ?? "."
        guard faccessat(AT_FDCWD, folder, W_OK | X_OK, AT_EACCESS) == 0 else { throw self.lastError }
    }

    private var lastError: NodeError { .noLogFile(path: self.path, reason: String(cString: strerror(errno))) }
}
