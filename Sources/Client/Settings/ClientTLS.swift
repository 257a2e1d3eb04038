public import DunlinFiles
import NIOCore
import NIOSSL
import Support

/// The TLS settings for `mqtts://` and `wss://` connections.
public struct ClientTLS: Hashable, Sendable {
    /// How the server's certificate is verified.
    public enum Verification: Hashable, Sendable {
        /// Verify the certificate chain and the host name.
        case full
        /// Verify the certificate chain, but not the host name.
        case anyHost
        /// Accept any certificate. The connection is encrypted, but the server can be impersonated.
        case none
    }

    /// A version of TLS.
    public enum Version: Hashable, Sendable {
        case v12
        case v13
    }

    /// A PEM file or `c_rehash` directory of trusted CA certificates. Defaults to `nil`: the system's CAs.
    public var trustFile: String?
    /// A PEM file with the client certificate and its chain.
    public var certificateFile: String?
    /// A PEM file with the client certificate's private key.
    public var privateKeyFile: String?
    /// The trusted CA certificates in memory. If set, `trustFile` is ignored.
    public var trustPEM: InMemoryPEM?
    /// The client certificate and its chain in memory. If set, `certificateFile` is ignored.
    public var certificatePEM: InMemoryPEM?
    /// The client certificate's private key in memory. If set, `privateKeyFile` is ignored.
    public var privateKeyPEM: InMemoryPEM?
    /// The name that the server's certificate must contain. Defaults to `nil`: the host of the server's address.
    public var serverName: String?
    /// The protocols offered through ALPN, which some servers require on port 443. Empty by default.
    public var applicationProtocols: [String] = []
    /// How the server's certificate is verified. Defaults to `.full`.
    public var verification = Verification.full
    /// The minimum TLS version. Defaults to TLS 1.2.
    public var minimumVersion = Version.v12

    public init() {}

    var trustSource: PEMSource? { PEMSource(self.trustPEM, or: self.trustFile) }

    func context() throws(MQTTError) -> NIOSSLContext {
        var configuration = TLSConfiguration.makeClientConfiguration()
        configuration.minimumTLSVersion = self.minimumVersion == .v13 ? .tlsv13 : .tlsv12
        configuration.applicationProtocols = self.applicationProtocols
        // BoringSSL's default list lacks P-521 and Ed25519.
        configuration.verifySignatureAlgorithms = [
            .ecdsaSecp256R1Sha256, .rsaPssRsaeSha256, .rsaPkcs1Sha256, .ecdsaSecp384R1Sha384, .rsaPssRsaeSha384,
            .rsaPkcs1Sha384, .ecdsaSecp521R1Sha512, .rsaPssRsaeSha512, .rsaPkcs1Sha512, .ed25519, .rsaPkcs1Sha1,
        ]
        // The timeout is short, because an unresponsive server never confirms the TLS shutdown, and the next connection
        // attempt waits for that shutdown.
        configuration.shutdownTimeout = .seconds(1)
        switch self.verification {
        // `ServerNameCheck` verifies the name.
        case .full, .anyHost: configuration.certificateVerification = .noHostnameVerification
        case .none: configuration.certificateVerification = .none
        }
        if let source: PEMSource = self.trustSource {
            if let path: String = source.path, source.isDirectory {
                configuration.trustRoots = .file(path)
            } else {
                configuration.trustRoots = .certificates(try Self.load(source, "CA", ClientPEM.certificates))
            }
        }
        guard let certificate = PEMSource(self.certificatePEM, or: self.certificateFile) else {
            if self.privateKeyPEM != nil {
                throw MQTTError(.invalidConfiguration, "privateKeyPEM requires certificatePEM")
            }
            return try Self.makeContext(configuration, mismatch: nil)
        }
        guard let key = PEMSource(self.privateKeyPEM, or: self.privateKeyFile) else {
            let kind: String = certificate.path == nil ? "PEM" : "File"
            throw MQTTError(.invalidConfiguration, "certificate\(kind) requires privateKey\(kind)")
        }
        let chain: [NIOSSLCertificate] = try Self.load(certificate, "certificate", ClientPEM.certificates)
        configuration.certificateChain = chain.map { .certificate($0) }
        configuration.privateKey = .privateKey(try Self.load(key, "private key", ClientPEM.privateKey))
        return try Self.makeContext(
            configuration,
            mismatch: "the private key in \(key) does not match the first certificate in \(certificate)"
        )
    }

    private static func load<Value>(
        _ source: PEMSource,
        _ what: String,
        _ parse: (PEMSource) throws(AccessFileError) -> Value
    ) throws(MQTTError) -> Value {
        do {
            return try parse(source)
        } catch {
            throw MQTTError(.invalidConfiguration, "cannot load \(source.name(as: what)): \(error)")
        }
    }

    /// - Parameter mismatch: the message for a private key that does not belong to the certificate.
    private static func makeContext(
        _ configuration: TLSConfiguration,
        mismatch: String?
    ) throws(MQTTError) -> NIOSSLContext {
        do {
            return try NIOSSLContext(configuration: configuration)
        } catch {
            if let mismatch, case NIOSSLError.failedToLoadPrivateKey = error {
                throw MQTTError(.invalidConfiguration, mismatch)
            }
            throw MQTTError(.invalidConfiguration, "cannot load the TLS settings: \(plainDescription(of: error))")
        }
    }
}
