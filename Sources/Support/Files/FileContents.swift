#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Reads small files completely. This blocks, so do not call it on an event loop.
///
/// Errors do not name the file, because only the caller knows whether its name may be disclosed.
package enum FileContents {
    package static let bytesMax = 64 * 1024 * 1024
    /// How long to wait for a writer to open a pipe.
    private static let pipeTimeoutMilliseconds: Int32 = 5000
    /// How long to wait for data from an open pipe. The writing command may first prompt for a passphrase.
    private static let idleTimeoutMilliseconds: Int32 = 5 * 60_000

    /// - Throws: `AccessFileError` if the file cannot be read, is too large or is not text.
    package static func readText(_ path: String, bytesMax: Int = Self.bytesMax) throws(AccessFileError) -> String {
        try FileText.decode(Self.read(path, bytesMax: bytesMax))
    }

    /// Reads a file, or any other finite input such as a pipe.
    ///
    /// - Throws: `AccessFileError` if it cannot be read or is larger than `bytesMax`.
    package static func read(_ path: String, bytesMax: Int = Self.bytesMax) throws(AccessFileError) -> [UInt8] {
        // Without O_NONBLOCK a named pipe without a writer would block the node for ever.
        let descriptor = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC)
        guard descriptor >= 0 else { throw Self.failure(errno) }
        defer { close(descriptor) }
        let tooLarge = AccessFileError("the file is larger than \(bytesMax) bytes")
        var excess: UInt8 = 0
        guard pread(descriptor, &excess, 1, off_t(bytesMax)) < 1 else { throw tooLarge }
        let isPipe = lseek(descriptor, 0, SEEK_CUR) < 0 && errno == ESPIPE
        var hasWaited = false
        var bytes: [UInt8] = []
        var chunk = [UInt8](repeating: 0, count: 64 * 1024)
        while true {
            let count = chunk.withUnsafeMutableBytes { platformRead(descriptor, $0.baseAddress, $0.count) }
            let code = errno
            if count > 0 {
                bytes += chunk[..<count]
                if bytes.count > bytesMax { throw tooLarge }
            } else if count == 0 {
                guard isPipe, bytes.isEmpty else { return bytes }
                guard !hasWaited else {
                    throw AccessFileError("the pipe is empty and can be read only once; use a regular file")
                }
                // A writer may still open the pipe.
                hasWaited = true
                Self.wait(for: descriptor, milliseconds: Self.pipeTimeoutMilliseconds)
            } else if code == EAGAIN {
                // A writer has the pipe open, but has not written yet.
                guard Self.wait(for: descriptor, milliseconds: Self.idleTimeoutMilliseconds) else {
                    throw AccessFileError("no data from the pipe for five minutes; use a regular file")
                }
            } else if code != EINTR {
                throw Self.failure(code)
            }
        }
    }

    /// Waits for data or the end of the file. The next read distinguishes them.
    ///
    /// - Returns: false after the timeout.
    @discardableResult
    private static func wait(for descriptor: Int32, milliseconds: Int32) -> Bool {
        var pollRequest = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
        return poll(&pollRequest, 1, milliseconds) != 0
    }

    private static func failure(_ code: Int32) -> AccessFileError {
        let reason = String(cString: strerror(code))
        return AccessFileError(
            code == EACCES ? "\(reason); make the file readable by the user that runs the node" : reason
        )
    }
}

/// Calls the system's `read`, which `FileContents.read` shadows inside the type.
private func platformRead(_ descriptor: Int32, _ bytes: UnsafeMutableRawPointer?, _ count: Int) -> Int {
    read(descriptor, bytes, count)
}
