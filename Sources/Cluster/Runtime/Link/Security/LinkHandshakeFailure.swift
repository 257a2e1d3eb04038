import LocalBroker
import NIOSSL
import Support

/// Describes for the log why a handshake failed, and what to do about it.
enum LinkHandshakeFailure {
    private static let sameKey = "give both nodes the same --cluster-key-file or --cluster-secret"

    /// Whether the acceptor lacks the key that was tried.
    static func isUnknownKey(_ error: any Error) -> Bool {
        Self.reason(error)?.contains("unknown psk identity") == true
    }

    // MARK: The acceptor

    /// This failure also occurs when the initiator stops or selects another replica node while it is connecting.
    static let abandoned: String = "the initiator closed the connection during the handshake"

    /// Describes what is wrong with an initiator's first bytes.
    ///
    /// - Parameter kind: the credentials of this node.
    static func describe(of opening: LinkPreamble, _ kind: LinkCredentials.Kind) -> String {
        switch (opening, kind) {
        case (.handshake, _):
            """
            the initiator uses a cluster key or link certificates, but this node has neither; start all nodes with \
            the same --cluster-key-file, --cluster-secret or --link-tls-ca
            """
        case (.hello, .certificates):
            "this node requires a link certificate, but the initiator has none; start all nodes with --link-tls-cert"
        case (.hello, _):
            """
            this node requires a cluster key, but the initiator has none; start all nodes with the same \
            --cluster-key-file or --cluster-secret
            """
        case (.other, _):
            "the connection did not start with a handshake; the remote end is not a Dunlin node"
        }
    }

    /// - Returns: nil if the error is not about the handshake.
    static func describe(ofAcceptor error: any Error, _ kind: LinkCredentials.Kind) -> String? {
        guard kind != .none else { return nil }
        if Self.isEnd(error) { return Self.abandoned }
        guard let reason = Self.reason(error) else { return nil }
        if reason.contains("psk identity not found") {
            // The initiator may have other keys, which it tries next.
            return """
                the initiator tried a cluster key that this node does not have; if the link stays down, \
                \(Self.sameKey)
                """
        }
        return Self.describe(reason, kind, other: "initiator")
    }

    // MARK: The initiator

    /// - Parameter tried: the names of the tried keys, for the log.
    /// - Returns: nil if the error is not about the handshake.
    static func describe(ofInitiator error: any Error, _ kind: LinkCredentials.Kind, tried: [String]) -> String? {
        guard kind != .none else { return nil }
        if Self.isEnd(error) {
            return """
                the peer closed the connection during the handshake; check that it has the same --cluster-key-file, \
                --cluster-secret or --link-tls-ca
                """
        }
        guard let reason = Self.reason(error) else { return nil }
        if Self.isUnknownKey(error) {
            return "the peer does not have \(tried.joined(separator: ", ")); \(Self.sameKey)"
        }
        return Self.describe(reason, kind, other: "peer")
    }

    /// The explanation for an acceptor that closed the connection after a hello without TLS.
    static let noResponse =
        """
        the peer closed the connection without responding; if it uses a cluster key or link certificates, start this \
        node with the same --cluster-key-file, --cluster-secret or --link-tls-ca
        """

    // MARK: Both

    private static func describe(_ reason: String, _ kind: LinkCredentials.Kind, other: String) -> String {
        let differs = [
            "protocol version", "unsupported protocol", "no shared cipher", "alert handshake failure",
            "wrong version number",
        ]
        if differs.contains(where: reason.contains) {
            return kind == .keys
                ? "the \(other) does not use a cluster key for links; check whether it uses certificates (\(reason))"
                : "the \(other) does not use link certificates; check whether it has only a cluster key (\(reason))"
        }
        // Two certificate authorities with the same name and different keys differ only in the signature.
        if reason.contains("certificate verify failed") || (kind == .certificates && reason.contains("bad signature")) {
            return "the \(other)'s certificate has expired or is not signed by a CA in --link-tls-ca (\(reason))"
        }
        if reason.contains("did not return a certificate") || reason.contains("no certificate") {
            return "the \(other) sent no certificate (\(reason))"
        }
        let refusals = ["unknown ca", "certificate"] + (kind == .certificates ? ["decrypt error"] : [])
        if reason.contains("alert"), refusals.contains(where: reason.contains) {
            return """
                the \(other) rejected this node's certificate; check its expiry date and --link-tls-ca on both nodes \
                (\(reason))
                """
        }
        return reason
    }

    private static func isEnd(_ error: any Error) -> Bool {
        if case NIOSSLError.handshakeFailed(.sslError([.eofDuringHandshake])) = error { return true }
        return false
    }

    private static func reason(_ error: any Error) -> String? { TLSFailure.reason(error) }
}
