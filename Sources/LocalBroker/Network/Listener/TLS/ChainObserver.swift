import NIOSSL
import Support

/// Follows BoringSSL's verification of one client's chain, and fails the handshake if an intermediate CA is revoked.
///
/// Owned by the connection's event loop.
final class ChainObserver {
    private let tls: TLSContext
    private let onRefusal: (String) -> Void
    private var isFirst: Bool = true
    /// The certificates verified so far, without the root.
    private var path: [PeerCertificate] = []

    init(tls: TLSContext, onRefusal: @escaping (String) -> Void) {
        self.tls = tls
        self.onRefusal = onRefusal
    }

    func makeHandler(context: NIOSSLContext) throws -> NIOSSLServerHandler {
        try NIOSSLServerHandler.observed(context: context) { result, certificate in
            guard case .certificateVerified = result else { return .failed }
            guard let reason: String = self.onVerified(certificate) else { return .certificateVerified }
            self.onRefusal(reason)
            return .failed
        }
    }

    /// Called for each certificate, from the root to the client's own.
    ///
    /// - Returns: the reason to refuse the chain, if any.
    private func onVerified(_ verified: NIOSSLCertificate) -> String? {
        guard let certificate: PeerCertificate = PeerCertificate(verified) else {
            return "a certificate in its chain cannot be checked for revocation"
        }
        let isRoot: Bool = self.isFirst && certificate.isSelfIssued && self.tls.isCA(verified)
        self.isFirst = false
        if isRoot { return nil }
        if let issuer: PeerCertificate = self.path.last {
            self.tls.record(intermediates: self.path)
            if self.tls.revoked?.contains(issuer) == true {
                return "the certificate of the intermediate CA '\((issuer.subject ?? "").logged)' is revoked"
            }
        }
        self.path.append(certificate)
        guard ExplicitPolicy.isSatisfied(by: self.path) else {
            return "its chain requires an explicit certificate policy, but the certificates have none in common"
        }
        return nil
    }
}

@available(*, unavailable)
extension ChainObserver: Sendable {}

/// Only NIOSSL's deprecated callback exposes the chain that BoringSSL verified; its successor replaces the verification
/// altogether. Calling it through a protocol avoids the deprecation warning.
private protocol ObservableHandler {
    init(context: NIOSSLContext, verificationCallback: NIOSSLVerificationCallback?) throws
}

extension NIOSSLServerHandler: ObservableHandler {}

extension ObservableHandler {
    fileprivate static func observed(
        context: NIOSSLContext,
        callback: @escaping NIOSSLVerificationCallback
    ) throws -> Self {
        try Self(context: context, verificationCallback: callback)
    }
}
