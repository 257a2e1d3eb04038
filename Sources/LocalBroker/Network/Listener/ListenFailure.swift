import NIOCore
import NIOPosix
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Why an address cannot be listened on, with advice.
package enum ListenFailure {
    /// The reason if another socket has the port.
    package static let inUse: String = "the address is in use; is another node or broker running on this host?"

    /// Briefly listens on a port, and returns the reason if that fails. Port 0 checks only the host.
    package static func reason(host: String, port: Int) async -> String? {
        do {
            // Without this option a port stays taken for a minute after its last connection.
            try await ServerBootstrap(group: MultiThreadedEventLoopGroup.singleton)
                .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
                .serverChannelOption(.autoRead, value: false)
                .bind(host: host, port: port).get().close()
            return nil
        } catch {
            return Self.reason(error)
        }
    }

    package static func reason(_ error: any Error) -> String {
        if let error = error as? SocketAddressError.UnknownHost { return "cannot resolve host name \(error.host)" }
        guard let error = error as? IOError else { return plainDescription(of: error) }
        return switch error.errnoCode {
        case EADDRINUSE: Self.inUse
        case EADDRNOTAVAIL: "the address does not belong to this host"
        case EACCES: "permission denied; ports below 1024 require root or CAP_NET_BIND_SERVICE"
        default: String(cString: strerror(error.errnoCode))
        }
    }
}
