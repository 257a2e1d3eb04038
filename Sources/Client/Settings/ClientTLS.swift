import DunlinFiles
import NIOCore
import NIOSSL
import Support

/// How a client of `mqtts://` and `wss://` proves who the server is, and who it is itself.
public struct ClientTLS: Hashable, Sendable {
    /// Which certificates of servers are taken.
    public enum Verification: Hashable, Sendable {
        /// Those that a trusted authority has given to the host.
        case full
        /// Those of a trusted authority, for whatever host.
        case anyHost
        /// All: the connection is secret, but may be with anybody.
        case none
    }

    /// The lowest version that is spoken.
    public enum Version: Hashable, Sendable {
        case v12
        case v13
    }

    /// A PEM file with the authorities that are trusted, or a directory of such files as `c_rehash` makes it; nil for those of the
    /// system.
    public var trustFile: String?
    /// The client's own certificate with its chain, and its key, as PEM files.
    public var certificateFile: String?
    public var privateKeyFile: String?
    /// The name that the certificate must have; nil for the host of the address.
    public var serverName: String?
    /// Protocols for ALPN, which some servers need to tell MQTT on port 443.
    public var applicationProtocols: [String] = []
    public var verification = Verification.full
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
        // An unresponsive server never confirms the shutdown, and the next attempt waits for it.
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
                let authorities = try Self.reading(trustFile) { try NIOSSLCertificate.fromPEMFile(trustFile) }
                configuration.trustRoots = .certificates(authorities)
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
        // The dot makes the system follow a symbolic link.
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
