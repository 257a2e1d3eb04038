import DunlinClusterCore
package import Gossip
package import LocalBroker
import NIOCore
import NIOSSL

/// The TLS credentials with which both ends of a cluster link authenticate before they exchange frames.
///
/// Credentials are replaced as a whole, and a connection keeps those it began with. Each set has its own TLS contexts,
/// so that no TLS session from before a change is resumed after it.
package struct LinkCredentials: Sendable {
    /// How the two ends of a link authenticate each other.
    package enum Kind: Hashable, Sendable {
        /// The ends do not authenticate, and links are restricted to private addresses.
        case none
        /// Both ends have the same cluster key.
        case keys
        /// Both ends present certificates from the cluster's certificate authority.
        case certificates
    }

    /// One TLS context with which an initiator can open a link.
    struct Opening: Sendable {
        let context: NIOSSLContext
        /// The name of the key or certificate in log messages.
        let name: String
    }

    package let kind: Kind
    /// The TLS context for accepted links; nil if links do not use TLS.
    let acceptorContext: NIOSSLContext?
    /// The TLS contexts for links that this node opens, in the order in which they are tried; empty if links do not use
    /// TLS.
    let openings: [Opening]
    /// When this node's certificate expires, in seconds since the Unix epoch; nil without one.
    package let expirySeconds: Int?

    /// Links use neither authentication nor encryption.
    package static let none = LinkCredentials(kind: .none, acceptorContext: nil, openings: [])

    var isProtected: Bool { self.kind != .none }

    private init(kind: Kind, acceptorContext: NIOSSLContext?, openings: [Opening], expirySeconds: Int? = nil) {
        self.kind = kind
        self.acceptorContext = acceptorContext
        self.openings = openings
        self.expirySeconds = expirySeconds
    }

    // MARK: Keys

    /// The only cipher suite. Its ephemeral keys give forward secrecy, and its mode has no padding, which rules out
    /// padding attacks.
    static let suite = "ECDHE-PSK-CHACHA20-POLY1305"
    /// The purpose for which a link's secret is derived. The key itself encrypts gossip, so TLS gets a secret of its
    /// own.
    static let purpose = "dunlin link 1"

    /// Credentials from the cluster keys. An initiator tries them in order, and an acceptor accepts any of them.
    package init(keys ring: KeyRing) throws {
        let secrets = ring.keys.map { (identity: Self.identity(of: $0), secret: Self.secret(of: $0)) }
        let known = Dictionary(secrets) { first, _ in first }
        var acceptorContext = Self.keyConfiguration
        acceptorContext.pskServerProvider = { context in
            guard let secret = known[context.clientIdentity] else { throw LinkError(.refused, "unknown cluster key") }
            return PSKServerIdentityResponse(key: secret)
        }
        let openings = try zip(ring.keys, secrets).map { key, own in
            var configuration = Self.keyConfiguration
            configuration.pskClientProvider = { _ in
                PSKClientIdentityResponse(key: own.secret, identity: own.identity)
            }
            return Opening(context: try NIOSSLContext(configuration: configuration), name: "key \(key.fingerprint)")
        }
        self.init(kind: .keys, acceptorContext: try NIOSSLContext(configuration: acceptorContext), openings: openings)
    }

    /// The PSK identity with which the initiator names its key.
    static func identity(of key: KeyRing.Key) -> String { "dunlin-link-1:\(key.fingerprint)" }

    static func secret(of key: KeyRing.Key) -> NIOSSLSecureBytes { NIOSSLSecureBytes(key.derived(for: Self.purpose)) }

    private static var keyConfiguration: TLSConfiguration {
        var configuration = TLSConfiguration.makePreSharedKeyConfiguration()
        // NIOSSL supports pre-shared keys with TLS 1.2 only.
        configuration.minimumTLSVersion = .tlsv12
        configuration.maximumTLSVersion = .tlsv12
        configuration.cipherSuites = Self.suite
        configuration.shutdownTimeout = Self.shutdownTimeout
        return configuration
    }

    /// How long TLS may take to close a link in an orderly way.
    private static let shutdownTimeout = TimeAmount.seconds(1)

    // MARK: Certificates

    /// The PEM files of a node's certificate for links, or their equivalents in memory.
    package struct CertificateFiles: Hashable, Sendable {
        /// The node's certificate and its chain, and the key that belongs to it.
        package var certificate: PEMSource
        package var privateKey: PEMSource
        /// The certificate authorities, which must sign certificates only for this cluster's nodes.
        package var ca: PEMSource

        package init(certificate: PEMSource, privateKey: PEMSource, ca: PEMSource) {
            self.certificate = certificate
            self.privateKey = privateKey
            self.ca = ca
        }

        package var all: [PEMSource] { [self.certificate, self.privateKey, self.ca] }
    }

    /// Credentials from certificates. Each end presents one that the certificate authority has signed.
    ///
    /// Reads files, which blocks.
    package init(certificates files: CertificateFiles) throws(TLSFileError) {
        let identity = try TLSFiles.identity(
            certificate: files.certificate,
            privateKey: files.privateKey,
            what: "link certificate"
        )
        let chain = identity.chain.map(NIOSSLCertificateSource.certificate)
        let key = NIOSSLPrivateKeySource.privateKey(identity.key)
        let caCertificates = try TLSFiles.certificates(files.ca, what: "link CA")
        func makeContext(_ basis: TLSConfiguration) throws(TLSFileError) -> NIOSSLContext {
            var configuration = basis
            configuration.certificateChain = chain
            configuration.privateKey = key
            configuration.minimumTLSVersion = .tlsv13
            configuration.trustRoots = .certificates(caCertificates)
            // Members and addresses change, so host names are not checked. The signature of the cluster's own
            // certificate authority is enough.
            configuration.certificateVerification = .noHostnameVerification
            configuration.shutdownTimeout = Self.shutdownTimeout
            return try TLSFiles.makeContext(configuration, certificate: files.certificate)
        }
        let acceptorContext = try makeContext(.makeServerConfiguration(certificateChain: chain, privateKey: key))
        let opening = Opening(context: try makeContext(.makeClientConfiguration()), name: "certificate")
        let expiry = identity.chain.first.map { Int($0.notValidAfter) }
        self.init(kind: .certificates, acceptorContext: acceptorContext, openings: [opening], expirySeconds: expiry)
    }
}
