import DunlinFiles
package import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A blocking client for a Unix-domain socket, with timeouts. It suits commands, which have nothing else to do.
package final class LocalSocket {
    private let descriptor: Int32
    private let deadline: NIODeadline

    /// What is found at a socket's path.
    package enum Occupant: Equatable {
        case nobody
        /// The socket exists, but its process has exited.
        case dead
        case live
        /// The path cannot be examined, or is not a socket.
        case unknown(String)
    }

    /// Finds out whether a process is listening at `path`.
    package static func occupant(of path: String) -> Occupant {
        // Connecting to a regular file also fails with ECONNREFUSED, but the file must not be mistaken for an abandoned
        // socket. A missing file is handled below.
        if let facts = FileFacts(path), facts.kind != .socket { return .unknown("not a socket") }
        do throws(SocketError) {
            _ = try LocalSocket(connectingTo: path, within: .seconds(1))
            return .live
        } catch {
            return switch error.number {
            case ENOENT: .nobody
            case ECONNREFUSED: .dead
            // The listen backlog is full, so a process is listening.
            case EAGAIN, ETIMEDOUT: .live
            default: .unknown(error.description)
            }
        }
    }

    package init(connectingTo path: String, within timeout: TimeAmount) throws(SocketError) {
        // This throws if the path is too long.
        guard let address = try? SocketAddress(unixDomainSocketPath: path) else { throw SocketError(ENAMETOOLONG) }
        #if canImport(Glibc)
        let kind = Int32(SOCK_STREAM.rawValue)
        #else
        let kind = SOCK_STREAM
        #endif
        self.descriptor = socket(AF_UNIX, kind, 0)
        self.deadline = .now() + timeout
        guard self.descriptor >= 0 else { throw .last }
        _ = fcntl(self.descriptor, F_SETFD, FD_CLOEXEC)
        var time = timeval()
        time.tv_sec = .init(timeout.nanoseconds / 1_000_000_000)
        time.tv_usec = .init(timeout.nanoseconds % 1_000_000_000 / 1_000)
        for option in [SO_SNDTIMEO, SO_RCVTIMEO] {
            setsockopt(self.descriptor, SOL_SOCKET, option, &time, socklen_t(MemoryLayout<timeval>.size))
        }
        guard address.withSockAddr({ connect(self.descriptor, $0, socklen_t($1)) }) == 0 else { throw .last }
    }

    deinit {
        if self.descriptor >= 0 { close(self.descriptor) }
    }

    /// Whether the kernel confirms that root opened the listening socket. This is known only on Linux.
    var isPeerRoot: Bool {
        #if os(Linux)
        // The kernel writes a `ucred`, which Swift does not import: the IDs of the process, the user and the group.
        var credentials = [UInt32](repeating: UInt32.max, count: 3)
        var size = socklen_t(3 * MemoryLayout<UInt32>.size)
        let result = getsockopt(self.descriptor, SOL_SOCKET, SO_PEERCRED, &credentials, &size)
        return result == 0 && credentials[1] == 0
        #else
        return false
        #endif
    }

    package func write(_ bytes: [UInt8]) throws(SocketError) {
        var rest = bytes[...]
        while !rest.isEmpty {
            let count = rest.withUnsafeBytes { Platform.write(self.descriptor, $0.baseAddress, $0.count) }
            guard count > 0 else { throw .last }
            rest = rest.dropFirst(count)
        }
    }

    /// - Returns: the next line without its end; nil if the other side closes before it is complete.
    package func readLine(bytesMax: Int) throws(SocketError) -> [UInt8]? {
        var line: [UInt8] = []
        var part = [UInt8](repeating: 0, count: 64 * 1024)
        while line.count <= bytesMax {
            let count = recv(self.descriptor, &part, part.count, 0)
            guard count >= 0 else { throw .last }
            guard count > 0 else { return nil }
            if let end = part[..<count].firstIndex(of: ControlMessage.lineEnd) { return line + part[..<end] }
            line += part[..<count]
            guard NIODeadline.now() < self.deadline else { throw SocketError(ETIMEDOUT) }
        }
        throw SocketError(EMSGSIZE)
    }
}

/// The `errno` of a failed socket call.
package struct SocketError: Error, CustomStringConvertible {
    package let number: Int32

    package init(_ number: Int32) {
        self.number = number
    }

    package static var last: SocketError { SocketError(errno) }

    package var isTimeout: Bool { self.number == EAGAIN || self.number == ETIMEDOUT }

    package var description: String { String(cString: strerror(self.number)) }
}
