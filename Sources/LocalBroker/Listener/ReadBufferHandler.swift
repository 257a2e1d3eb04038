import NIOCore

/// Recycles the shard's read buffer on connections with TLS or WebSocket, where `Connection` never sees that buffer.
///
/// Both have finished with the bytes when the call returns: BoringSSL keeps an incomplete record in its own memory, and
/// WebSocket payloads are unmasked into another buffer.
final class ReadBufferHandler: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer

    private let shard: Shard
    private let isEncrypted: Bool
    /// The first buffer that NIO reads into. While it is held here, NIO asks for the shard's buffer instead: see
    /// `ReadBufferPool`.
    private var firstBuffer: ByteBuffer?

    init(shard: Shard, isEncrypted: Bool) {
        self.shard = shard
        self.isEncrypted = isEncrypted
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let buffer = self.unwrapInboundIn(data)
        if self.firstBuffer == nil { self.firstBuffer = buffer }
        context.fireChannelRead(data)
        self.shard.buffers.recycle(read: buffer, isEncrypted: self.isEncrypted)
    }
}

@available(*, unavailable)
extension ReadBufferHandler: Sendable {}
