import DunlinClusterCore
import NIOCore

/// The initiator's end of a link, as seen by the handler of its connection.
protocol LinkInitiator: AnyObject {
    func onConnected(_ handler: OutgoingLinkHandler, channel: any Channel)
    func onClosed(_ handler: OutgoingLinkHandler)
    /// TLS or the socket has failed.
    func onError(_ handler: OutgoingLinkHandler, _ error: any Error)

    /// Whether a handler belongs to the current connection. TLS may still deliver bytes from an abandoned one.
    func isPresent(_ handler: OutgoingLinkHandler) -> Bool
    func onHeard()
    func onFrame(_ frame: LinkFrame) throws(LinkError)
    func fail(_ error: LinkError)

    /// Sends everything while the socket is writable.
    func drain()
}

/// Passes one connection's events to an outgoing link, and decodes the acceptor's frames.
///
/// Owned by the link loop.
final class OutgoingLinkHandler: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    /// Acceptors send short frames. The longest is a part of a check report.
    private static let frameBytesMax = 64 << 10

    private weak let link: (any LinkInitiator)?
    /// The member that relays the connection; nil for a direct one.
    let via: String?
    private var decoder = LinkFrameDecoder(frameBytesMax: OutgoingLinkHandler.frameBytesMax)

    init(link: any LinkInitiator, via: String?) {
        self.link = link
        self.via = via
    }

    func channelActive(context: ChannelHandlerContext) {
        if let link = self.link {
            link.onConnected(self, channel: context.channel)
        } else {
            context.close(promise: nil)
        }
        context.fireChannelActive()
    }

    func channelInactive(context: ChannelHandlerContext) {
        self.link?.onClosed(self)
        context.fireChannelInactive()
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        guard let link = self.link, link.isPresent(self) else { return context.close(promise: nil) }
        var bytes = self.unwrapInboundIn(data)
        link.onHeard()
        self.decoder.buffer.writeBuffer(&bytes)
        do throws(LinkError) {
            while let frame = try self.decoder.next() { try link.onFrame(frame) }
            self.decoder.reclaim()
        } catch {
            link.fail(error)
        }
    }

    func channelWritabilityChanged(context: ChannelHandlerContext) {
        if context.channel.isWritable, let link = self.link, link.isPresent(self) { link.drain() }
        context.fireChannelWritabilityChanged()
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        self.link?.onError(self, error)
        // A connection reset arrives as an error, and an orderly close does not. Both lead to `channelInactive`, which
        // notifies the link.
        context.close(promise: nil)
    }
}

@available(*, unavailable)
extension OutgoingLinkHandler: Sendable {}
