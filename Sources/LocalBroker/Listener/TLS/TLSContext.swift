import Logging
import NIOCore
import NIOSSL
import Synchronization

/// The certificates of one listener, as they were last read without an error. New handshakes use them; open connections
/// keep theirs.
final class TLSContext: Sendable {
    private struct State {
        var context: NIOSSLContext
        var expirySeconds: Int
        var revoked: RevocationList?
    }

    let options: BrokerConfiguration.Listener.TLSOptions
    private let isWebSocket: Bool
    private let state: Mutex<State>

    /// - Throws: `TLSFileError` if a file cannot be used.
    init(_ options: BrokerConfiguration.Listener.TLSOptions, isWebSocket: Bool) throws(TLSFileError) {
        self.options = options
        self.isWebSocket = isWebSocket
        self.state = Mutex(try Self.load(options, isWebSocket: isWebSocket))
    }

    /// Reads the files again. Puts their content in force, or throws and changes nothing.
    func reload() throws(TLSFileError) {
        let new = try Self.load(self.options, isWebSocket: self.isWebSocket)
        self.state.withLock { $0 = new }
    }

    /// The files that are read.
    var files: [String] {
        [self.options.certificateFile, self.options.privateKeyFile]
            + [self.options.authorityFile, self.options.revocationFile].compactMap { $0 }
    }

    /// When the broker's certificate expires, in seconds since the Unix epoch.
    var expirySeconds: Int { self.state.withLock { $0.expirySeconds } }

    /// Nil without such a file.
    var revoked: RevocationList? { self.state.withLock { $0.revoked } }

    /// Logs a warning if the certificate has expired.
    func warnIfExpired(nowSeconds: Int, logger: Logger) {
        guard self.expirySeconds <= nowSeconds else { return }
        logger.warning(
            """
            the certificate in \(self.options.certificateFile) has expired; clients that verify it cannot connect; \
            renew it
            """
        )
    }

    /// The size that a connection's outbound buffer may keep between writes. Without a limit it would keep its largest.
    private static let outboundCapacityMax = 16 * 1024

    /// Makes the handler for a new connection.
    func makeHandler() -> NIOSSLServerHandler {
        var configuration = NIOSSLHandler.Configuration()
        configuration.maximumPreservedOutboundBufferCapacity = Self.outboundCapacityMax
        return NIOSSLServerHandler(context: self.state.withLock { $0.context }, configuration: configuration)
    }

    // MARK: Reading files

    private static func load(
        _ options: BrokerConfiguration.Listener.TLSOptions,
        isWebSocket: Bool
    ) throws(TLSFileError) -> State {
        let (chain, key) = try TLSFiles.identity(
            certificateFile: options.certificateFile,
            privateKeyFile: options.privateKeyFile,
            what: "certificate file"
        )
        var configuration = TLSConfiguration.makeServerConfiguration(
            certificateChain: chain.map { .certificate($0) },
            privateKey: .privateKey(key)
        )
        configuration.minimumTLSVersion = options.minimumVersion == .v13 ? .tlsv13 : .tlsv12
        configuration.applicationProtocols = [isWebSocket ? "http/1.1" : "mqtt"]
        // As long as a connection without TLS may stay half-closed.
        configuration.shutdownTimeout = .seconds(2)
        if options.clientCertificates != .none {
            guard let file = options.authorityFile else {
                throw TLSFileError("verifying client certificates requires a CA file")
            }
            configuration.trustRoots = .certificates(try TLSFiles.certificates(file, what: "CA file"))
            configuration.certificateVerification =
                options.clientCertificates == .required ? .noHostnameVerification : .optionalVerification
            configuration.sendCANameList = true
        }
        let expiry = chain.first.map { Int($0.notValidAfter) } ?? 0
        let context = try TLSFiles.makeContext(configuration, certificateFile: options.certificateFile)
        var state = State(context: context, expirySeconds: expiry)
        if let file = options.revocationFile { state.revoked = try RevocationList(file: file) }
        return state
    }
}
