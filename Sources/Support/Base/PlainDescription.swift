package import NIOCore
import NIOSSL

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Describes an error for a log line or an error message, without Swift type names.
///
/// Covers system calls, sockets, TLS and files. Any other error is described by its own `description`.
package func plainDescription(of error: any Error) -> String {
    switch error {
    case let error as IOError:
        return systemErrorDescription(error.errnoCode)
    case let error as ChannelError:
        return channelErrorDescription(error)
    case let error as SocketAddressError.UnknownHost:
        return "cannot resolve host name \(error.host)"
    case SocketAddressError.failedToParseIPString(let text):
        return "'\(text)' is not an IP address"
    case SocketAddressError.unixDomainSocketPathTooLong:
        return "the socket path is too long"
    case is SocketAddressError:
        return "unsupported address"
    case is NIOSSLError, is BoringSSLError:
        return TLSFailure.reason(error) ?? "connection closed by the peer"
    case let error as NIOSSLExtraError:
        return TLSFailure.describe(error)
    case is NIOSSLCloseTimedOutError:
        return "TLS shutdown timed out"
    case is CancellationError:
        return "the operation was cancelled"
    default:
        return FileFailure.text(error)
    }
}

/// The system's text for an `errno` value, starting in lower case so that it fits into a sentence.
func systemErrorDescription(_ code: CInt) -> String {
    let text: String = String(cString: strerror(code))
    return text.prefix(1).lowercased() + String(text.dropFirst())
}

private func channelErrorDescription(_ error: ChannelError) -> String {
    switch error {
    case .connectTimeout: "connection timed out"
    case .ioOnClosedChannel, .alreadyClosed, .outputClosed, .inputClosed, .eof: "connection closed"
    default: error.description.lowercased()
    }
}

extension SocketAddress {
    /// The address as a user writes it: `127.0.0.1:1883`, `[::1]:1883`, or the path of a Unix socket.
    package var plainDescription: String {
        guard let host: String = self.ipAddress, let port: Int = self.port else {
            // The client end of a Unix socket has no path.
            let path: String = self.pathname ?? ""
            return path.isEmpty ? "Unix socket" : path
        }
        return host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)"
    }
}
