import NIOCore
import NIOHTTP1

/// NIO's HTTP handlers for one connection. They are kept so that a WebSocket upgrade can remove or bypass them.
struct HTTPHandlers {
    /// The limit for a request's URL and headers together.
    static let headBytesMax: Int = 80 * 1024

    let encoder: HTTPResponseEncoder = HTTPResponseEncoder()
    /// When the decoder is removed, it reports unparsed bytes as `ByteToMessageDecoderError.leftoverDataWhenDone`.
    let decoder: ByteToMessageHandler<HTTPRequestDecoder>
    let pipelining: HTTPServerPipelineHandler = HTTPServerPipelineHandler()

    init() {
        var limits: NIOHTTPDecoderLimitConfiguration = NIOHTTPDecoderLimitConfiguration()
        limits.maxHeaderListSize = Self.headBytesMax
        self.decoder = ByteToMessageHandler(
            HTTPRequestDecoder(leftOverBytesStrategy: .fireError, limitConfiguration: limits),
            maximumBufferSize: 2 * Self.headBytesMax
        )
    }

    func add(to pipeline: ChannelPipeline.SynchronousOperations) throws {
        try pipeline.addHandler(self.encoder)
        try pipeline.addHandler(self.decoder)
        try pipeline.addHandler(self.pipelining)
        try pipeline.addHandler(NIOHTTPResponseHeadersValidator())
    }
}
