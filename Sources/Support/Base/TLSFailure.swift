import NIOSSL

/// Describes a failed TLS handshake or an invalid record for the log.
package enum TLSFailure {
    /// The reason in words; nil if the peer only disconnected or did not close cleanly.
    package static func reason(_ error: any Error) -> String? {
        switch error {
        case NIOSSLError.handshakeFailed(.sslError([.eofDuringHandshake])): nil
        case NIOSSLError.handshakeFailed(let error): "TLS handshake failed: \(Self.text(error))"
        case NIOSSLError.uncleanShutdown, NIOSSLError.shutdownFailed, NIOSSLError.writeDuringTLSShutdown: nil
        case let error as NIOSSLError: "TLS failed: \(Self.describe(error))"
        case let error as BoringSSLError: "TLS failed: \(Self.text(error))"
        default: nil
        }
    }

    static func describe(_ error: NIOSSLExtraError) -> String {
        if error == NIOSSLExtraError.failedToValidateHostname { return "the certificate does not match the host name" }
        if error == NIOSSLExtraError.unknownPrivateKeyFileType { return "unknown private key file type" }
        let nameErrors: [NIOSSLExtraError] = [
            .serverHostnameImpossibleToMatch, .cannotUseIPAddressInSNI, .invalidSNIHostname,
        ]
        return nameErrors.contains(error) ? "the host name is not a valid TLS server name" : Self.unexpected
    }

    private static let unexpected: String = "unexpected error in the TLS library"

    private static func describe(_ error: NIOSSLError) -> String {
        switch error {
        case .noSuchFilesystemObject: "no such file or directory"
        case .failedToLoadCertificate: "cannot load the certificate"
        case .failedToLoadPrivateKey: "cannot load the private key"
        case .noCertificateToValidate: "the peer sent no certificate"
        case .unableToValidateCertificate: "cannot validate the peer's certificate"
        case .cannotMatchULabel: "the host name must be written in ASCII"
        case .cannotFindPeerIP: "the peer's address is unknown"
        default: Self.unexpected
        }
    }

    /// `error:100000f7:SSL routines:OPENSSL_internal:WRONG_VERSION_NUMBER at /…/tls_record.cc:231` → `wrong version number`.
    private static func text(_ error: BoringSSLError) -> String {
        let stack: [BoringSSLInternalError]
        switch error {
        case .sslError(let errors), .unknownError(let errors): stack = errors
        case .invalidSNIName: return "invalid server name"
        case .failedToSetALPN: return "invalid ALPN protocol name"
        case .zeroReturn: return "connection closed by the peer"
        default: stack = []
        }
        guard let first: BoringSSLInternalError = stack.first else { return Self.unexpected }
        let words = first.description.split { $0 == ":" || $0 == " " }
        // The library's name comes before the reason.
        guard let library = words.firstIndex(of: "OPENSSL_internal"), library + 1 < words.count else {
            return first.description
        }
        return words[library + 1].lowercased().replacing("_", with: " ")
    }
}
