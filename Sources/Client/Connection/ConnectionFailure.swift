import NIOCore
import NIOPosix
import NIOSSL
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Describes connection errors.
package enum ConnectionFailure {
    package static func text(_ error: any Error) -> String {
        switch error {
        case let error as NIOConnectionError:
            // There is one error per address of the host. Any of them will do.
            error.connectionErrors.last.map { self.text($0.error) } ?? "cannot resolve host name \(error.host)"
        case let error as IOError: String(cString: strerror(error.errnoCode)).lowercased()
        case ChannelError.connectTimeout: "connection timed out"
        case is NIOSSLError, is BoringSSLError: Self.tlsText(error)
        default: plainDescription(of: error)
        }
    }

    private static func tlsText(_ error: any Error) -> String {
        guard let reason = TLSFailure.reason(error) else { return "the server closed the connection" }
        // This is all that BoringSSL reports for RSA-PSS parameters that it does not support.
        guard reason.hasSuffix("bad encoding") else { return reason }
        return """
            \(reason); if the server's certificate is signed with RSA-PSS, reissue it with a salt as long as the \
            digest (openssl -sigopt rsa_pss_saltlen:digest)
            """
    }
}
