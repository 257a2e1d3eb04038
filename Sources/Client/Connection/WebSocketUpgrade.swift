import NIOCore
import NIOHTTP1
import NIOWebSocket

/// Upgrades an open connection to WebSocket (MQTT 5, section 6). Owned by the client's event loop.
final class WebSocketUpgrade: ChannelInboundHandler, RemovableChannelHandler {
    typealias InboundIn = HTTPClientResponsePart
    typealias OutboundOut = HTTPClientRequestPart

    private static let name: String = "WebSocketUpgrade"

    private let server: ServerAddress
    private let onSuccess: () throws -> Void
    private let onFailure: (any Error) -> Void

    /// - Parameter onSuccess: called when handlers added to the pipeline can exchange plain bytes.
    init(_ server: ServerAddress, onSuccess: @escaping () throws -> Void, onFailure: @escaping (any Error) -> Void) {
        self.server = server
        self.onSuccess = onSuccess
        self.onFailure = onFailure
    }

    func start(on channel: any Channel) throws {
        let handler: NIOLoopBound<WebSocketUpgrade> = NIOLoopBound(self, eventLoop: channel.eventLoop)
        let upgrader: NIOWebSocketClientUpgrader = NIOWebSocketClientUpgrader(
            maxFrameSize: 1 << 24,
            upgradePipelineHandler: { channel, _ in
                handler.value.onUpgraded(channel)
                return channel.eventLoop.makeSucceededVoidFuture()
            }
        )
        let upgrade: NIOHTTPClientUpgradeSendableConfiguration = (
            upgraders: [upgrader],
            completionHandler: { $0.pipeline.removeHandler(name: WebSocketUpgrade.name, promise: nil) }
        )
        try channel.pipeline.syncOperations.addHTTPClientHandlers(withClientUpgrade: upgrade)
        try channel.pipeline.syncOperations.addHandler(self, name: Self.name)
    }

    func handlerAdded(context: ChannelHandlerContext) {
        let host: String = self.server.host.contains(":") ? "[\(self.server.host)]" : self.server.host
        let port: Int = self.server.port
        var head: HTTPRequestHead = HTTPRequestHead(version: .http1_1, method: .GET, uri: self.server.path)
        head.headers.add(name: "Host", value: port == 80 || port == 443 ? host : "\(host):\(port)")
        head.headers.add(name: "Sec-WebSocket-Protocol", value: "mqtt")
        context.write(self.wrapOutboundOut(.head(head)), promise: nil)
        context.writeAndFlush(self.wrapOutboundOut(.end(nil)), promise: nil)
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        if case .head(let head) = self.unwrapInboundIn(data) {
            self.onFailure(WebSocketRefusal(status: head.status.code))
        }
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        self.onFailure(WebSocketRefusal(status: nil))
    }

    private func onUpgraded(_ channel: any Channel) {
        do {
            try channel.pipeline.syncOperations.addHandler(WebSocketBytes())
            try self.onSuccess()
        } catch {
            self.onFailure(error)
        }
    }
}

@available(*, unavailable)
extension WebSocketUpgrade: Sendable {}

struct WebSocketRefusal: Error, CustomStringConvertible {
    /// Nil if the response was invalid.
    let status: UInt?

    var description: String {
        guard let status else { return "the server sent no valid response to the WebSocket upgrade; check the port" }
        let advice: String = status < 500 ? "; check the path" : ""
        return "the server refused the WebSocket upgrade with HTTP status \(status)\(advice)"
    }
}

/// Puts bytes into binary frames, and takes them out.
private final class WebSocketBytes: ChannelDuplexHandler {
    typealias InboundIn = WebSocketFrame
    typealias InboundOut = ByteBuffer
    typealias OutboundIn = ByteBuffer
    typealias OutboundOut = WebSocketFrame

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let frame = self.unwrapInboundIn(data)
        switch frame.opcode {
        case .binary, .continuation, .text: context.fireChannelRead(self.wrapInboundOut(frame.unmaskedData))
        case .ping:
            let pong = WebSocketFrame(fin: true, opcode: .pong, maskKey: .random(), data: frame.unmaskedData)
            context.writeAndFlush(self.wrapOutboundOut(pong), promise: nil)
        case .connectionClose: context.close(promise: nil)
        default: break
        }
    }

    func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        let bytes = self.unwrapOutboundIn(data)
        let frame = WebSocketFrame(fin: true, opcode: .binary, maskKey: .random(), data: bytes)
        context.write(self.wrapOutboundOut(frame), promise: promise)
    }
}
