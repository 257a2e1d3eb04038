import DunlinClusterCore
import NIOCore

/// The kind of data with which a connection begins.
enum LinkPreamble: Hashable, Sendable {
    /// A TLS handshake.
    case handshake
    /// A hello without TLS.
    case hello
    case other

    /// - Returns: nil if no byte has arrived yet.
    static func classify(_ bytes: ByteBuffer) -> LinkPreamble? {
        guard let first = bytes.getInteger(at: bytes.readerIndex, as: UInt8.self) else { return nil }
        // A TLS handshake begins with the byte 22. A hello begins with its length, which is greater than 22.
        if first == 22 { return .handshake }
        // The magic number follows the length, of one or two bytes, and the type.
        let isHello = [2, 3].contains { bytes.getInteger(at: bytes.readerIndex + $0) == LinkProtocol.magic }
        return isHello ? .hello : .other
    }
}

/// Precedes TLS if this node has credentials. It closes a connection that begins with anything but a TLS handshake,
/// without a response.
///
/// Owned by the link loop.
final class LinkOpeningHandler: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer

    private enum State {
        case waiting
        case open
        case refused
    }

    private weak var link: IncomingLink?
    private var state = State.waiting

    init(link: IncomingLink) {
        self.link = link
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        if self.state == .waiting, let opening = LinkPreamble.classify(self.unwrapInboundIn(data)) {
            self.state = opening == .handshake ? .open : .refused
            if opening != .handshake {
                self.link?.onUnprotected(opening)
                // Close the connection from this handler, because the TLS handler would send something first.
                context.close(promise: nil)
            }
        }
        if self.state == .open { context.fireChannelRead(data) }
    }
}

@available(*, unavailable)
extension LinkOpeningHandler: Sendable {}
