import DunlinBridgeCore
import DunlinClient
import DunlinFiles
import Support

/// A bridge's password and TLS settings. They are loaded for each attempt, so a renewal needs no reload.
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
        tls.trustFile = configuration.caFile
        tls.certificateFile = configuration.certificateFile
        tls.privateKeyFile = configuration.privateKeyFile
        tls.trustPEM = configuration.caPEM
        tls.certificatePEM = configuration.certificatePEM
        tls.privateKeyPEM = configuration.privateKeyPEM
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
            try Self.checkEachSource(configuration)
            let key: String = configuration.privateKeySource == nil ? "tls-ca" : "tls-key"
            throw BridgeConfigurationError(bridge: configuration.name, key: key, problem: error.description)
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
        return try Self.load(path, key, of: configuration) {
            let advice: String = "it must be a readable file with the password on one line"
            do throws(AccessFileError) {
                var text: String = try FileContents.readText(path, bytesMax: Int(UInt16.max))
                while text.last?.isNewline == true { text.removeLast() }
                guard !text.isEmpty else { throw AccessFileError("the file is empty") }
                guard !text.contains(where: \.isNewline) else { throw AccessFileError("the file has several lines") }
                return Array(text.utf8)
            } catch {
                throw AccessFileError("\(error); \(advice)")
            }
        }
    }

    /// Finds the setting whose contents are at fault.
    private static func checkEachSource(_ configuration: BridgeConfiguration) throws(BridgeConfigurationError) {
        if let source: PEMSource = configuration.caSource, !source.isDirectory {
            _ = try Self.load(source.label, "tls-ca", of: configuration) { try ClientPEM.certificates(source) }
        }
        if let source: PEMSource = configuration.certificateSource {
            _ = try Self.load(source.label, "tls-cert", of: configuration) { try ClientPEM.certificates(source) }
        }
        if let source: PEMSource = configuration.privateKeySource {
            _ = try Self.load(source.label, "tls-key", of: configuration) { try ClientPEM.privateKey(source) }
        }
    }

    private static func load<Value>(
        _ name: String,
        _ key: String,
        of configuration: BridgeConfiguration,
        _ body: () throws -> Value
    ) throws(BridgeConfigurationError) -> Value {
        do {
            return try body()
        } catch {
            let problem: String = "cannot load \(name.escaped): \(plainDescription(of: error))"
            throw BridgeConfigurationError(bridge: configuration.name, key: key, problem: problem)
        }
    }
}

extension PEMSource {
    fileprivate var label: String { self.path == nil ? "the in-memory PEM" : self.description }
}
