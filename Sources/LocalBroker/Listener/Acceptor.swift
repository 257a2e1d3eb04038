import NIOCore

/// Sets up the connections that a listener accepts. Owned by the listener's event loop, and added after its other handlers.
///
/// Replaces `ServerBootstrap`'s child initializer and child options, which have no effect on such a listener. They support
/// asynchronous setup, which costs a chain of futures for each connection and a round trip to the connection's event loop.
final class Acceptor: ChannelInboundHandler {
    typealias InboundIn = any Channel

    private let setUp: @Sendable (any Channel) -> Void

    /// - Parameter initializer: runs on the connection's event loop before its first read. If it throws, the connection is
    ///   closed.
    init(initializer: @escaping @Sendable (any Channel) throws -> Void) {
        self.setUp = { channel in
            do {
                try initializer(channel)
            } catch {
                channel.close(promise: nil)
            }
        }
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let channel: any Channel = Self.unwrapInboundIn(data)
        let loop: any EventLoop = channel.eventLoop
        if loop === context.eventLoop {
            self.setUp(channel)
        } else {
            loop.execute { [setUp = self.setUp] in setUp(channel) }
        }
        // Skips the bootstrap's handler and does what the end of the pipeline would. The listener activates the connection
        // in a task on `loop`, and therefore after the setup.
        context.channel._channelCore.channelRead0(data)
    }
}

@available(*, unavailable)
extension Acceptor: Sendable {}
