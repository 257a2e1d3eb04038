import LocalBroker
import NIOCore
import NIOSSL
import Synchronization

/// The listener's TLS context, from the last certificate and key that were read without an error. Thread-safe.
final class ConsoleTLS: Sendable {
    let certificate: PEMSource
    private let privateKey: PEMSource
    private let ca: PEMSource?
    private let minimumVersion: TLSVersion
    private let context: Mutex<NIOSSLContext>

    /// Returns nil if the configuration does not enable HTTPS.
    ///
    /// - Throws: `TLSFileError` if the certificate or key cannot be used.
    init?(_ settings: ConsoleConfiguration) throws(TLSFileError) {
        guard let certificate = PEMSource(settings.certificatePEM, or: settings.certificateFile),
            let privateKey = PEMSource(settings.privateKeyPEM, or: settings.privateKeyFile)
        else {
            if settings.certificatePEM == nil, settings.privateKeyPEM == nil { return nil }
            throw TLSFileError("HTTPS requires both certificatePEM and privateKeyPEM")
        }
        let ca: PEMSource? = PEMSource(settings.caPEM, or: settings.caFile)
        let version: TLSVersion = settings.minimumTLSVersion == .v13 ? .tlsv13 : .tlsv12
        self.minimumVersion = version
        self.certificate = certificate
        self.privateKey = privateKey
        self.ca = ca
        self.context = Mutex(try Self.read(certificate, privateKey, ca, version))
    }

    /// Reloads the certificate and key. If that throws, the previous TLS context stays in use.
    func reload() throws(TLSFileError) {
        let new = try Self.read(self.certificate, self.privateKey, self.ca, self.minimumVersion)
        self.context.withLock { $0 = new }
    }

    var sources: [PEMSource] { [self.certificate, self.privateKey, self.ca].compactMap { $0 } }

    func makeHandler() -> NIOSSLServerHandler { NIOSSLServerHandler(context: self.context.withLock { $0 }) }

    private static func read(
        _ certificate: PEMSource,
        _ privateKey: PEMSource,
        _ ca: PEMSource?,
        _ minimumVersion: TLSVersion
    ) throws(TLSFileError) -> NIOSSLContext {
        var caCertificates: [NIOSSLCertificate] = []
        if let ca { caCertificates = try TLSFiles.certificates(ca, what: "CA") }
        let (chain, key) = try TLSFiles.identity(
            certificate: certificate,
            privateKey: privateKey,
            caCertificates: caCertificates,
            what: "certificate"
        )
        var configuration = TLSConfiguration.makeServerConfiguration(
            certificateChain: chain.map { .certificate($0) },
            privateKey: .privateKey(key)
        )
        configuration.minimumTLSVersion = minimumVersion
        configuration.applicationProtocols = ["http/1.1"]
        return try TLSFiles.makeContext(configuration, certificate: certificate)
    }
}

/// Lets TLS and plain HTTP share a port. No HTTP request begins with the first byte of a TLS handshake.
final class TLSDetector: ChannelInboundHandler, RemovableChannelHandler {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer

    private static let handshake: UInt8 = 0x16

    private let tls: ConsoleTLS

    init(_ tls: ConsoleTLS) {
        self.tls = tls
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let bytes = self.unwrapInboundIn(data)
        let pipeline = context.pipeline.syncOperations
        if bytes.readableBytesView.first == Self.handshake {
            do {
                try pipeline.addHandler(self.tls.makeHandler(), position: .after(self))
            } catch {
                return context.close(promise: nil)
            }
        }
        context.fireChannelRead(self.wrapInboundOut(bytes))
        pipeline.removeHandler(context: context, promise: nil)
    }
}

@available(*, unavailable)
extension TLSDetector: Sendable {}
