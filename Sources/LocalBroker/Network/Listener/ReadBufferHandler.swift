import NIOCore

/// Recycles the shard's read buffer on connections with TLS or WebSocket, where `Connection` never sees that buffer.
/// Also counts the bytes toward the keep alive.
///
/// The TLS and WebSocket handlers have finished with the bytes when `fireChannelRead` returns: BoringSSL keeps an
/// incomplete record in its own memory, and WebSocket payloads are unmasked into another buffer.
final class ReadBufferHandler: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer

    private let shard: Shard
    private let connection: Connection
    private let isEncrypted: Bool
    /// The first buffer that NIO reads into. While it is held here, NIO asks for the shard's buffer instead: see
    /// `ReadBufferPool`.
    private var firstBuffer: ByteBuffer?

    init(_ connection: Connection, isEncrypted: Bool) {
        self.shard = connection.shard
        self.connection = connection
        self.isEncrypted = isEncrypted
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let buffer = self.unwrapInboundIn(data)
        if self.firstBuffer == nil { self.firstBuffer = buffer }
        self.shard.beginTick()
        self.connection.timer.onSocketRead(bytes: buffer.readableBytes, now: self.shard.now)
        context.fireChannelRead(data)
        self.shard.buffers.recycle(read: buffer, isEncrypted: self.isEncrypted)
    }
}

@available(*, unavailable)
extension ReadBufferHandler: Sendable {}
