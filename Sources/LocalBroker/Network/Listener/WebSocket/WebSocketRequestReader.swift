import NIOCore
import NIOHTTP1

/// Reads the HTTP request that opens a WebSocket, removes itself from the pipeline, and reports whether to accept the
/// request. Owned by the connection's event loop.
///
/// It calls NIO's decoder without a `ByteToMessageHandler`, which would retain the shard's shared read buffer and could
/// leave the pipeline only in a later tick.
final class WebSocketRequestReader: ChannelInboundHandler, RemovableChannelHandler {
    typealias InboundIn = ByteBuffer

    /// The number of bytes that suffices to recognize another protocol.
    private static let beginningLength: Int = 16

    private let path: String
    private let origins: WebSocketOrigins
    private let mayBuffer: (_ bytes: Int) -> Bool
    private let onHeaders: ((HTTPHeaders) -> Void)?
    private let onDecision: (WebSocketRequest.Decision, _ rest: ByteBuffer) -> Void
    private let decoder: HTTPRequestDecoder = HTTPRequestDecoder(leftOverBytesStrategy: .dropBytes)
    private let collector: RequestHeadCollector = RequestHeadCollector()
    /// Everything passed to the decoder so far. The reader index marks how much the decoder has consumed.
    private var received: ByteBuffer = ByteBuffer()

    /// - Parameters:
    ///   - mayBuffer: whether an incomplete request of this size may be kept in memory.
    ///   - onHeaders: called before `onDecision`, if the request's headers could be parsed.
    ///   - onDecision: called at most once, with the bytes that followed the request.
    init(
        path: String,
        origins: WebSocketOrigins,
        mayBuffer: @escaping (_ bytes: Int) -> Bool,
        onHeaders: ((HTTPHeaders) -> Void)? = nil,
        onDecision: @escaping (WebSocketRequest.Decision, _ rest: ByteBuffer) -> Void
    ) {
        self.path = path
        self.origins = origins
        self.mayBuffer = mayBuffer
        self.onHeaders = onHeaders
        self.onDecision = onDecision
    }

    func handlerAdded(context: ChannelHandlerContext) {
        self.decoder.decoderAdded(context: context)
        do {
            try context.pipeline.syncOperations.addHandler(self.collector, position: .after(self))
        } catch {
            context.close(promise: nil)
        }
    }

    func handlerRemoved(context: ChannelHandlerContext) {
        self.decoder.decoderRemoved(context: context)
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let bytes: ByteBufferView = self.unwrapInboundIn(data).readableBytesView
        let room: Int = WebSocketRequest.lengthMax - self.received.writerIndex
        self.received.writeBytes(bytes.prefix(room))
        guard let decision = self.decode(context) else { return }
        self.received.writeBytes(bytes.dropFirst(room))
        context.pipeline.syncOperations.removeHandler(self.collector, promise: nil)
        context.pipeline.syncOperations.removeHandler(context: context, promise: nil)
        if let head = self.collector.head { self.onHeaders?(head.headers) }
        self.onDecision(decision, self.received)
    }

    /// Returns nil while the request is incomplete.
    private func decode(_ context: ChannelHandlerContext) -> WebSocketRequest.Decision? {
        let tooLarge: WebSocketRequest.Decision = .refuse(status: 431, reason: "the request's header is too large")
        do {
            _ = try self.decoder.decode(context: context, buffer: &self.received)
        } catch HTTPParserError.headerOverflow {
            return tooLarge
        } catch {
            // If a complete request is invalid, report that instead of the syntax error in the bytes after it.
            if let decision = self.requestDecision, case .refuse = decision { return decision }
            return .refuse(status: 400, reason: self.syntaxErrorReason)
        }
        if let decision = self.requestDecision { return decision }
        guard self.received.writerIndex < WebSocketRequest.lengthMax else { return tooLarge }
        if self.mayBuffer(self.received.writerIndex) { return nil }
        return .refuse(status: 503, reason: "the broker is low on memory")
    }

    private var requestDecision: WebSocketRequest.Decision? {
        guard let head = self.collector.head else { return nil }
        return WebSocketRequest(head: head).decision(path: self.path, origins: self.origins)
    }

    /// Names the protocol that the client appears to use instead of HTTP.
    private var syntaxErrorReason: String {
        var beginning: ByteBuffer = self.received
        beginning.moveReaderIndex(to: 0)
        beginning.moveWriterIndex(to: min(beginning.writerIndex, Self.beginningLength))
        guard let foreign = ForeignProtocol(beginning: beginning) else {
            return "received plain MQTT, but this port accepts only MQTT over WebSocket"
        }
        switch foreign {
        case .http: return "the request is malformed"
        case .tls: return "received TLS on a plaintext WebSocket port; connect with ws://"
        case .ssh: return "received SSH, but this port accepts only MQTT over WebSocket"
        case .proxyHeader: return "received an unexpected PROXY protocol header (setting: --ws-proxy-protocol)"
        case .plain, .text, .other: return "this port accepts only MQTT over WebSocket"
        }
    }
}

@available(*, unavailable)
extension WebSocketRequestReader: Sendable {}

/// Keeps the first request head that the decoder emits, and hides its output from the rest of the pipeline.
private final class RequestHeadCollector: ChannelInboundHandler, RemovableChannelHandler {
    typealias InboundIn = HTTPServerRequestPart

    private(set) var head: HTTPRequestHead?

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        if self.head == nil, case .head(let head) = self.unwrapInboundIn(data) { self.head = head }
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        // The decoder also throws its errors to the reader.
        if !(error is HTTPParserError) { context.fireErrorCaught(error) }
    }
}
