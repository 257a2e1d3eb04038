import DunlinBridgeCore
import DunlinClient
import DunlinFiles
import NIOSSL
import Support

/// A bridge's password and TLS settings. They are loaded for each attempt, so renewed files need no reload.
struct BridgeCredentials: Sendable {
    /// The timeout of a connection attempt. It allows for a few retransmissions on a cellular or satellite link.
    private static let timeoutSeconds: Int = 15

    private(set) var transport: ClientTransport
    let password: [UInt8]?

    /// Loads the credentials. This reads files, and so must not run on an event loop.
    init(_ configuration: BridgeConfiguration, for servers: [ServerAddress]) throws(BridgeConfigurationError) {
        self.password = try Self.password(
            configuration.password,
            orIn: configuration.passwordFile,
            "password-file",
            configuration
        )
        var tls: ClientTLS = ClientTLS()
        tls.trustFile = configuration.authorityFile
        tls.certificateFile = configuration.certificateFile
        tls.privateKeyFile = configuration.privateKeyFile
        tls.serverName = configuration.serverName
        tls.applicationProtocols = configuration.applicationProtocols
        do throws(MQTTError) {
            self.transport = try ClientTransport(
                for: servers,
                tls: tls,
                localAddress: configuration.bindAddress,
                timeoutSeconds: Self.timeoutSeconds
            )
        } catch {
            try Self.checkEachFile(configuration)
            guard configuration.privateKeyFile != nil else {
                throw BridgeConfigurationError(bridge: configuration.name, key: "tls-ca", problem: error.description)
            }
            let problem: String = "\(error); check that the key belongs to the first certificate in tls-cert"
            throw BridgeConfigurationError(bridge: configuration.name, key: "tls-key", problem: problem)
        }
        guard let proxy: ServerAddress = try configuration.proxyAddress() else { return }
        self.transport.proxy = HTTPProxy(
            address: proxy,
            userName: configuration.proxyUserName,
            password: try Self.password(
                configuration.proxyPassword,
                orIn: configuration.proxyPasswordFile,
                "proxy-password-file",
                configuration
            )
        )
    }

    private static func password(
        _ literal: String?,
        orIn path: String?,
        _ key: String,
        _ configuration: BridgeConfiguration
    ) throws(BridgeConfigurationError) -> [UInt8]? {
        guard let path else { return literal.map { Array($0.utf8) } }
        return try Self.load(path, key, "the password on one line", of: configuration) {
            var text: String = try FileContents.readText(path, bytesMax: Int(UInt16.max))
            while text.last?.isNewline == true { text.removeLast() }
            guard !text.isEmpty else { throw AccessFileError("the file is empty") }
            guard !text.contains(where: \.isNewline) else { throw AccessFileError("the file has several lines") }
            return Array(text.utf8)
        }
    }

    /// Finds the setting whose file is at fault.
    private static func checkEachFile(_ configuration: BridgeConfiguration) throws(BridgeConfigurationError) {
        if let path: String = configuration.authorityFile, FileFacts("\(path)/.")?.kind != .directory {
            _ = try Self.load(path, "tls-ca", "CA certificates in PEM format", of: configuration) {
                try NIOSSLCertificate.fromPEMBytes(Self.pemBytes(path))
            }
        }
        if let path: String = configuration.certificateFile {
            _ = try Self.load(path, "tls-cert", "the client certificate in PEM format", of: configuration) {
                try NIOSSLCertificate.fromPEMBytes(Self.pemBytes(path))
            }
        }
        if let path: String = configuration.privateKeyFile {
            _ = try Self.load(path, "tls-key", "an unencrypted private key in PEM format", of: configuration) {
                try NIOSSLPrivateKey(bytes: Self.pemBytes(path), format: .pem)
            }
        }
    }

    private static func pemBytes(_ path: String) throws -> [UInt8] {
        let bytes: [UInt8] = try FileContents.read(path)
        guard !bytes.isEmpty else { throw AccessFileError("the file is empty") }
        return bytes
    }

    private static func load<Value>(
        _ path: String,
        _ key: String,
        _ expected: String,
        of configuration: BridgeConfiguration,
        _ body: () throws -> Value
    ) throws(BridgeConfigurationError) -> Value {
        do {
            return try body()
        } catch {
            let reason: String = error is AccessFileError ? plainDescription(of: error) : "the contents are invalid"
            let problem: String = "cannot load \(path.escaped): \(reason); it must be a readable file with \(expected)"
            throw BridgeConfigurationError(bridge: configuration.name, key: key, problem: problem)
        }
    }
}
