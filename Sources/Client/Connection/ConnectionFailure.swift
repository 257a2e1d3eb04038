import NIOCore
import NIOPosix
import NIOSSL
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Why there is no connection, in words.
enum ConnectionFailure {
    static func text(_ error: any Error) -> String {
        switch error {
        case let error as NIOConnectionError:
            // One for each address of the name. The last is as good as any.
            error.connectionErrors.last.map { self.text($0.error) } ?? "cannot resolve host name \(error.host)"
        case let error as IOError: String(cString: strerror(error.errnoCode)).lowercased()
        case ChannelError.connectTimeout: "connection timed out"
        case is NIOSSLError, is BoringSSLError: TLSFailure.reason(error) ?? "the server closed the connection"
        default: plainDescription(of: error)
        }
    }
}
