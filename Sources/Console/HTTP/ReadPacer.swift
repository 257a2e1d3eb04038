import NIOCore

/// Lets the broker's messages for a page collect for a moment. Waking the console's thread for each would take a core from
/// the broker's other clients, and no eye is that quick.
final class ReadPacer: ChannelDuplexHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundIn = ByteBuffer

    static let pause = TimeAmount.milliseconds(50)
    /// After so many bytes more is likely to wait, so reading goes on at once.
    static let bulkBytes = 32 * 1024

    private var bytes = 0
    private var next: Scheduled<Void>?

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        self.bytes += self.unwrapInboundIn(data).readableBytes
        context.fireChannelRead(data)
    }

    func read(context: ChannelHandlerContext) {
        guard self.next == nil else { return }
        guard (1..<Self.bulkBytes).contains(exchange(&self.bytes, with: 0)) else { return context.read() }
        self.next = context.eventLoop.assumeIsolated().scheduleTask(in: Self.pause) {
            self.next = nil
            context.read()
        }
    }

    func handlerRemoved(context: ChannelHandlerContext) {
        self.next.take()?.cancel()
    }
}

@available(*, unavailable)
extension ReadPacer: Sendable {}
