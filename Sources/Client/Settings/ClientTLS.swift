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
        switch self.verification {
        case .full: configuration.certificateVerification = .fullVerification
        case .anyHost: configuration.certificateVerification = .noHostnameVerification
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
