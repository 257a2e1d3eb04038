import DunlinFiles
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
    /// The name that the server's certificate must contain. Defaults to `nil`: the host of the server's address.
    public var serverName: String?
    /// The protocols offered through ALPN, which some servers require on port 443. Empty by default.
    public var applicationProtocols: [String] = []
    /// How the server's certificate is verified. Defaults to `.full`.
    public var verification = Verification.full
    /// The minimum TLS version. Defaults to TLS 1.2.
    public var minimumVersion = Version.v12

    public init() {}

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
        if let trustFile {
            if Self.isDirectory(trustFile) {
                configuration.trustRoots = .file(trustFile)
            } else {
                let caCertificates = try Self.reading(trustFile) { try NIOSSLCertificate.fromPEMFile(trustFile) }
                configuration.trustRoots = .certificates(caCertificates)
            }
        }
        if let certificateFile {
            guard let privateKeyFile else {
                throw MQTTError(.invalidConfiguration, "certificateFile requires privateKeyFile")
            }
            let chain = try Self.reading(certificateFile) { try NIOSSLCertificate.fromPEMFile(certificateFile) }
            configuration.certificateChain = chain.map { .certificate($0) }
            configuration.privateKey = .privateKey(
                try Self.reading(privateKeyFile) { try NIOSSLPrivateKey(file: privateKeyFile, format: .pem) }
            )
        }
        return try Self.reading("the TLS settings") { try NIOSSLContext(configuration: configuration) }
    }

    private static func isDirectory(_ path: String) -> Bool {
        // Appending "/." makes the system follow a symbolic link.
        !path.isEmpty && FileFacts("\(path)/.")?.kind == .directory
    }

    private static func reading<T>(_ what: String, _ body: () throws -> T) throws(MQTTError) -> T {
        do {
            return try body()
        } catch {
            throw MQTTError(.invalidConfiguration, "cannot load \(what): \(plainDescription(of: error))")
        }
    }
}
