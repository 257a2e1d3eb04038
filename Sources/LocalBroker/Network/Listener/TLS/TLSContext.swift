import Logging
import NIOCore
import NIOSSL
import Synchronization

/// The last successfully loaded certificates of one listener. New handshakes use them, whereas open connections keep
/// the certificates that they began with.
final class TLSContext: Sendable {
    private struct State {
        var context: NIOSSLContext
        var expirySeconds: Int
        var authorities: [NIOSSLCertificate]
        var revoked: RevocationList?
    }

    let options: BrokerConfiguration.Listener.TLSOptions
    private let isWebSocket: Bool
    private let state: Mutex<State>
    private let intermediates: Mutex<IntermediatePaths> = Mutex(IntermediatePaths())

    /// - Throws: `TLSFileError` if a file cannot be used.
    init(_ options: BrokerConfiguration.Listener.TLSOptions, isWebSocket: Bool) throws(TLSFileError) {
        self.options = options
        self.isWebSocket = isWebSocket
        self.state = Mutex(try Self.load(options, isWebSocket: isWebSocket))
    }

    /// Reloads the files. If one cannot be used, this throws and the previous contents stay in use.
    func reload() throws(TLSFileError) {
        let new = try Self.load(self.options, isWebSocket: self.isWebSocket)
        self.state.withLock { $0 = new }
    }

    /// The sources of the certificate, key, CAs and revocation lists that are configured.
    var files: [PEMSource] {
        [self.options.certificateSource, self.options.privateKeySource]
            + [self.options.caSource, self.options.revocationFile.map(PEMSource.file)].compactMap { $0 }
    }

    /// When the broker's certificate expires, in seconds since the Unix epoch.
    var expirySeconds: Int { self.state.withLock { $0.expirySeconds } }

    /// The revoked certificates; nil if no revocation file is configured.
    var revoked: RevocationList? { self.state.withLock { $0.revoked } }

    /// Whether a verified client certificate, or an intermediate CA above it, is revoked.
    func isRevoked(_ certificate: PeerCertificate) -> Bool {
        guard let list: RevocationList = self.revoked else { return false }
        let paths: IntermediatePaths = self.intermediates.withLock { $0 }
        return list.contains(certificate) || paths.areRevoked(for: certificate, by: list)
    }

    /// Whether a certificate is in the CA file.
    func isCA(_ certificate: NIOSSLCertificate) -> Bool {
        let authorities: [NIOSSLCertificate] = self.state.withLock { $0.authorities }
        return authorities.contains(certificate)
    }

    func record(intermediates path: [PeerCertificate]) {
        self.intermediates.withLock { $0.insert(path) }
    }

    /// Logs problems that do not prevent the use of the files.
    func logWarnings(nowSeconds: Int, logger: Logger) {
        for warning in self.revoked?.warnings(nowSeconds: nowSeconds) ?? [] { logger.warning("\(warning)") }
        if self.options.clientCertificates == .none, let source: PEMSource = self.options.caSource {
            logger.info(
                """
                \(source.name(as: "CA")) only completes the server's chain; clients are not asked for certificates \
                (setting: --tls-client-certificates)
                """
            )
        }
        guard self.expirySeconds <= nowSeconds else { return }
        logger.warning(
            """
            the certificate in \(self.options.certificateSource) has expired; clients that verify it cannot connect; \
            renew it
            """
        )
    }

    /// The capacity that a connection's outbound buffer may keep between writes. Without a limit, it would keep its
    /// peak size.
    private static let outboundCapacityMax = 16 * 1024

    /// Makes the handler for a new connection.
    ///
    /// - Parameter onRefusal: called during the handshake with the reason why a verified chain is refused.
    func makeHandler(onRefusal: @escaping (String) -> Void) throws -> NIOSSLServerHandler {
        let context: NIOSSLContext = self.state.withLock { $0.context }
        if self.options.revocationFile != nil {
            return try ChainObserver(tls: self, onRefusal: onRefusal).makeHandler(context: context)
        }
        var configuration = NIOSSLHandler.Configuration()
        configuration.maximumPreservedOutboundBufferCapacity = Self.outboundCapacityMax
        return NIOSSLServerHandler(context: context, configuration: configuration)
    }

    // MARK: Reading files

    private static func load(
        _ options: BrokerConfiguration.Listener.TLSOptions,
        isWebSocket: Bool
    ) throws(TLSFileError) -> State {
        var authorities: [NIOSSLCertificate] = []
        if let source = options.caSource { authorities = try TLSFiles.certificates(source, what: "CA") }
        let (chain, key) = try TLSFiles.identity(
            certificate: options.certificateSource,
            privateKey: options.privateKeySource,
            caCertificates: authorities,
            what: "certificate"
        )
        var configuration = TLSConfiguration.makeServerConfiguration(
            certificateChain: chain.map { .certificate($0) },
            privateKey: .privateKey(key)
        )
        configuration.minimumTLSVersion = options.minimumVersion == .v13 ? .tlsv13 : .tlsv12
        configuration.applicationProtocols = [isWebSocket ? "http/1.1" : "mqtt"]
        // This matches the time for which a connection without TLS may stay half-closed.
        configuration.shutdownTimeout = .seconds(2)
        if options.clientCertificates != .none {
            guard !authorities.isEmpty else {
                let setting: String = options.certificatePEM == nil ? "a CA file" : "caPEM or caFile"
                throw TLSFileError("verifying client certificates requires \(setting)")
            }
            configuration.trustRoots = .certificates(authorities)
            configuration.certificateVerification =
                options.clientCertificates == .required ? .noHostnameVerification : .optionalVerification
            configuration.sendCANameList = true
        }
        let expiry = chain.first.map { Int($0.notValidAfter) } ?? 0
        let context = try TLSFiles.makeContext(configuration, certificate: options.certificateSource)
        var state = State(context: context, expirySeconds: expiry, authorities: authorities)
        if let file = options.revocationFile {
            let signers: [PeerCertificate] = authorities.compactMap { PeerCertificate($0) }
            state.revoked = try RevocationList(file: file, caCertificates: signers)
        }
        return state
    }
}
