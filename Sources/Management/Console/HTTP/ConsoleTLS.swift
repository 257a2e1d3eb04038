import LocalBroker
import NIOCore
import NIOSSL
import Synchronization

/// The listener's TLS context, from the last files that were read without an error. Thread-safe.
final class ConsoleTLS: Sendable {
    private let certificateFile: String
    private let privateKeyFile: String
    private let caFile: String?
    private let minimumVersion: TLSVersion
    private let context: Mutex<NIOSSLContext>

    /// - Throws: `TLSFileError` if a file cannot be used.
    init(
        certificateFile: String,
        privateKeyFile: String,
        caFile: String?,
        minimumVersion: BrokerConfiguration.Listener.TLSOptions.Version
    ) throws(TLSFileError) {
        let version: TLSVersion = minimumVersion == .v13 ? .tlsv13 : .tlsv12
        self.minimumVersion = version
        self.certificateFile = certificateFile
        self.privateKeyFile = privateKeyFile
        self.caFile = caFile
        self.context = Mutex(try Self.read(certificateFile, privateKeyFile, caFile, version))
    }

    /// Reloads the certificate and key files. If that throws, the previous TLS context stays in use.
    func reload() throws(TLSFileError) {
        let new = try Self.read(self.certificateFile, self.privateKeyFile, self.caFile, self.minimumVersion)
        self.context.withLock { $0 = new }
    }

    var files: [String] { [self.certificateFile, self.privateKeyFile, self.caFile].compactMap { $0 } }

    func makeHandler() -> NIOSSLServerHandler { NIOSSLServerHandler(context: self.context.withLock { $0 }) }

    private static func read(
        _ certificateFile: String,
        _ privateKeyFile: String,
        _ caFile: String?,
        _ minimumVersion: TLSVersion
    ) throws(TLSFileError) -> NIOSSLContext {
        var caCertificates: [NIOSSLCertificate] = []
        if let caFile { caCertificates = try TLSFiles.certificates(caFile, what: "CA file") }
        let (chain, key) = try TLSFiles.identity(
            certificateFile: certificateFile,
            privateKeyFile: privateKeyFile,
            caCertificates: caCertificates,
            what: "certificate file"
        )
        var configuration = TLSConfiguration.makeServerConfiguration(
            certificateChain: chain.map { .certificate($0) },
            privateKey: .privateKey(key)
        )
        configuration.minimumTLSVersion = minimumVersion
        configuration.applicationProtocols = ["http/1.1"]
        return try TLSFiles.makeContext(configuration, certificateFile: certificateFile)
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
