package import NIOCore

/// One end of a relay between two connections: it writes what it reads to the other end. Each end reads only while the
/// other is writable, so little data is buffered.
///
/// Both ends are owned by the same event loop.
package final class GlueHandler: ChannelDuplexHandler {
    package typealias InboundIn = ByteBuffer
    package typealias OutboundIn = ByteBuffer
    package typealias OutboundOut = ByteBuffer

    private let onRead: (_ bytes: Int) -> Void
    private let onClosed: () -> Void
    /// The other connection; nil until it is open.
    private weak var other: GlueHandler?
    private var context: ChannelHandlerContext?
    private var isReadHeld = false

    /// - Parameter onClosed: must close the other connection.
    package init(onRead: @escaping (_ bytes: Int) -> Void = { _ in }, onClosed: @escaping () -> Void) {
        self.onRead = onRead
        self.onClosed = onClosed
    }

    /// Couples two connections that are open.
    package func begin(with other: GlueHandler) {
        self.other = other
        other.other = self
        self.resume()
        other.resume()
    }

    package func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
    }

    package func handlerRemoved(context: ChannelHandlerContext) {
        self.context = nil
    }

    package func read(context: ChannelHandlerContext) {
        if self.other?.context?.channel.isWritable == true { context.read() } else { self.isReadHeld = true }
    }

    private func resume() {
        guard self.isReadHeld, let context = self.context else { return }
        self.isReadHeld = false
        self.read(context: context)
    }

    package func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        self.onRead(self.unwrapInboundIn(data).readableBytes)
        self.other?.context?.write(data, promise: nil)
    }

    package func channelReadComplete(context: ChannelHandlerContext) {
        self.other?.context?.flush()
    }

    package func channelWritabilityChanged(context: ChannelHandlerContext) {
        if context.channel.isWritable { self.other?.resume() }
    }

    package func channelInactive(context: ChannelHandlerContext) {
        self.onClosed()
    }

    package func errorCaught(context: ChannelHandlerContext, error: any Error) {
        self.onClosed()
    }
}

@available(*, unavailable)
extension GlueHandler: Sendable {}
