import NIOCore
import NIOPosix
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The file of a listener's Unix socket.
package enum ListenerSocket {
    /// Checks that a socket could be created at `path`, without changing anything.
    ///
    /// - Parameter mayBeInUse: whether to accept a socket that is in use, as its process will exit before the broker
    ///   starts.
    package static func check(_ path: String, mayBeInUse: Bool = false) async throws(BrokerError) {
        let folder = path.lastIndex(of: "/").map { String(path[...$0]) } ?? "."
        guard faccessat(AT_FDCWD, folder, W_OK | X_OK, AT_EACCESS) == 0 else {
            throw Self.failure(path, "cannot create files in \(folder): \(String(cString: strerror(errno)))")
        }
        // This throws if nothing is there.
        guard let attributes = try? FileManager.default.attributesOfItem(atPath: path) else { return }
        guard attributes[.type] as? FileAttributeType == .typeSocket else {
            throw Self.failure(path, "the path exists and is not a socket")
        }
        guard !mayBeInUse else { return }
        do {
            let client = ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton).connectTimeout(.seconds(1))
            try await client.connect(unixDomainSocketPath: path).get().close(promise: nil)
        } catch let error as IOError where error.errnoCode == ECONNREFUSED {
            // The socket file was left by a process that was killed.
            return
        } catch {
            throw Self.failure(path, "it may be in use: \(plainDescription(of: error))")
        }
        throw Self.failure(path, "it is in use; is another node or broker running on this host?")
    }

    static func bind(_ bootstrap: ServerBootstrap, to path: String) async throws(BrokerError) -> any Channel {
        try await Self.check(path)
        do {
            let channel = try await bootstrap.bind(unixDomainSocketPath: path, cleanupExistingSocketFile: true).get()
            // Like a loopback port, the socket is open to all users of the host, unless its directory restricts access.
            chmod(path, 0o666)
            return channel
        } catch {
            throw Self.failure(path, ListenFailure.reason(error))
        }
    }

    private static func failure(_ path: String, _ reason: String) -> BrokerError {
        .cannotUse(what: "socket \(path)", reason: reason)
    }
}
