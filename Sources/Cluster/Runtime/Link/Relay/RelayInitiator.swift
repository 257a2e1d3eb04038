import DunlinClusterCore
import NIOCore
import Support

/// Precedes the link's handlers on a connection to a relay. It asks the relay to connect to the target, and lets the
/// link begin once that has succeeded.
///
/// Owned by the link loop.
final class RelayInitiator: ChannelInboundHandler, RemovableChannelHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    /// The maximum size of the relay's response, which is a short frame.
    private static let frameBytesMax = 64

    let relay: String
    private let call: RelayRequest
    private let timeout: TimeAmount
    private weak let link: OutgoingLink?
    private var decoder = LinkFrameDecoder(frameBytesMax: RelayInitiator.frameBytesMax)
    private var isOver = false

    init(relay: String, call: RelayRequest, timeout: TimeAmount, link: OutgoingLink) {
        self.relay = relay
        self.call = call
        self.timeout = timeout
        self.link = link
    }

    func channelActive(context: ChannelHandlerContext) {
        var buffer = context.channel.allocator.buffer(capacity: 128)
        LinkFrame.relay(self.call).encode(into: &buffer)
        context.writeAndFlush(self.wrapOutboundOut(buffer), promise: nil)
        let bound = NIOLoopBound(context, eventLoop: context.eventLoop)
        context.eventLoop.assumeIsolated().scheduleTask(in: self.timeout) { [weak self] in
            self?.fail("no response", bound.value)
        }
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        guard !self.isOver else { return }
        var bytes = self.unwrapInboundIn(data)
        self.decoder.buffer.writeBuffer(&bytes)
        do throws(LinkError) {
            guard let frame = try self.decoder.next() else { return }
            // The target sends nothing before it has received the hello.
            guard case .relayResponse(let decision) = frame, self.decoder.buffer.readableBytes == 0 else {
                throw LinkError(.unexpectedFrame, "frame type \(frame.type) from a relay node")
            }
            guard decision == .accepted else { throw LinkError(.refused, decision.explanation) }
        } catch {
            return self.fail(plainDescription(of: error), context)
        }
        self.isOver = true
        self.link?.onRelayReady(self)
        // For the handlers after this one, TLS and the link, the connection begins now.
        context.fireChannelActive()
        context.pipeline.syncOperations.removeHandler(context: context, promise: nil)
    }

    func channelInactive(context: ChannelHandlerContext) {
        self.fail("the connection was closed", context)
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        self.fail(plainDescription(of: error), context)
    }

    private func fail(_ reason: String, _ context: ChannelHandlerContext) {
        guard !self.isOver else { return }
        self.isOver = true
        context.close(promise: nil)
        self.link?.onRelayFailed(self, reason)
    }
}

@available(*, unavailable)
extension RelayInitiator: Sendable {}
