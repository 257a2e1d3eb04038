import NIOCore
import NIOHTTP1
import NIOPosix
import Support

/// Lets the page speak MQTT at the console's port. The broker answers, counts and judges its WebSocket as those of its own listeners, by
/// the browser's address.
///
/// It looks at the beginning of each connection, before HTTP does, and leaves all others alone.
final class WebSocketDoor: ChannelInboundHandler, RemovableChannelHandler {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer
    typealias OutboundOut = ByteBuffer

    /// Asks for a connected socket of the broker's.
    typealias Open = @Sendable (ConsoleRequest) async throws(ConsoleProblem) -> CInt

    /// The other one is for a request with a query.
    private static let starts = [Array("GET /mqtt ".utf8), Array("GET /mqtt?".utf8)]
    private static let headBytesMax = 16 * 1024

    private let open: Open
    /// Times out if the request does not come, and counts the connection until then.
    private let connection: ConsoleConnection
    private var held = ByteBuffer()
    private var isAsking = false

    init(_ connection: ConsoleConnection, open: @escaping Open) {
        self.connection = connection
        self.open = open
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        self.held.writeImmutableBuffer(self.unwrapInboundIn(data))
        guard !self.isAsking else {
            // A browser says nothing before it has its answer.
            if self.held.readableBytes > Self.headBytesMax { context.close(promise: nil) }
            return
        }
        let bytes = self.held.readableBytesView
        let isOne = Self.starts.contains { zip(bytes, $0).allSatisfy(==) }
        guard isOne, bytes.count <= Self.headBytesMax else { return self.leave(context) }
        guard let request = WebSocketHead(bytes) else { return }
        self.isAsking = true
        self.held.moveReaderIndex(forwardBy: request.length)
        self.ask(request, context)
    }

    /// It is something else.
    private func leave(_ context: ChannelHandlerContext) {
        let held = self.held
        self.held = ByteBuffer()
        context.fireChannelRead(self.wrapInboundOut(held))
        context.pipeline.syncOperations.removeHandler(context: context, promise: nil)
    }

    private func ask(_ head: WebSocketHead, _ context: ChannelHandlerContext) {
        guard let request = ConsoleRequest(head.head, from: context.remoteAddress) else {
            return self.refuse(ConsoleProblem(.badRequest, ""), context)
        }
        let (open, loop) = (self.open, context.eventLoop)
        let bound = NIOLoopBound((door: self, context: context), eventLoop: loop)
        Task {
            do throws(ConsoleProblem) {
                let socket = try await open(request)
                loop.execute { bound.value.door.connect(socket, head, bound.value.context) }
            } catch {
                loop.execute { bound.value.door.refuse(error, bound.value.context) }
            }
        }
    }

    private func refuse(_ problem: ConsoleProblem, _ context: ChannelHandlerContext) {
        let status = problem.kind.status
        let answer = "HTTP/1.1 \(status.code) \(status.reasonPhrase)\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        context.writeAndFlush(self.wrapOutboundOut(ByteBuffer(string: answer))).assumeIsolated().whenComplete { _ in
            context.close(promise: nil)
        }
    }

    private func connect(_ socket: CInt, _ head: WebSocketHead, _ context: ChannelHandlerContext) {
        let near = context.channel
        let far = NIOLoopBoundBox<(any Channel)?>(nil, eventLoop: context.eventLoop)
        let close = {
            near.close(promise: nil)
            far.value?.close(promise: nil)
        }
        let ends = NIOLoopBound(
            (near: CoupledEnd(onClosed: close), far: CoupledEnd(onClosed: close)),
            eventLoop: context.eventLoop
        )
        ClientBootstrap(group: context.eventLoop)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try channel.pipeline.syncOperations.addHandler(ends.value.far)
                }
            }
            .withConnectedSocket(socket)
            .assumeIsolated()
            .whenComplete { result in
                guard case .success(let channel) = result, near.isActive else {
                    near.close(promise: nil)
                    if case .success(let channel) = result { channel.close(promise: nil) }
                    return
                }
                far.value = channel
                var start = ByteBuffer(string: head.proxied(from: near.remoteAddress))
                start.writeImmutableBuffer(self.held)
                self.held = ByteBuffer()
                channel.writeAndFlush(start, promise: nil)
                self.handOver(to: ends.value.near, context)
                ends.value.near.begin(with: ends.value.far)
            }
    }

    /// From now on nothing that comes gets to the HTTP handlers.
    private func handOver(to end: CoupledEnd, _ context: ChannelHandlerContext) {
        let pipeline = context.pipeline.syncOperations
        do {
            try pipeline.addHandler(end, position: .after(self))
        } catch {
            return context.close(promise: nil)
        }
        pipeline.removeHandler(self.connection, promise: nil)
        pipeline.removeHandler(context: context, promise: nil)
    }
}

@available(*, unavailable)
extension WebSocketDoor: Sendable {}

/// The request that opens a WebSocket, as the page sends it.
struct WebSocketHead: Sendable {
    /// Browsers let no page set `Authorization` here. So the page offers a subprotocol that begins like this and ends with its token.
    private static let tokenPrefix = "dunlin."
    /// What is for this port only, or was judged already.
    private static let ownFields: Set<String> = ["authorization", "cookie", "origin", "sec-websocket-protocol"]

    let head: HTTPRequestHead
    /// In bytes, with the empty line at the end.
    let length: Int

    /// Nil while it is incomplete.
    init?(_ bytes: ByteBufferView) {
        let end = Array("\r\n\r\n".utf8)
        guard let last = bytes.firstRange(of: end) else { return nil }
        self.length = bytes.distance(from: bytes.startIndex, to: last.upperBound)
        // Swift takes CR LF for one character.
        let lines = String(decoding: bytes[..<last.lowerBound], as: UTF8.self).split(separator: "\r\n")
        var headers = HTTPHeaders()
        for line in lines.dropFirst() {
            let parts = line.split(separator: ":", maxSplits: 1)
            guard parts.count == 2 else { continue }
            headers.add(name: String(parts[0]), value: parts[1].trimmingPrefix { $0 == " " }.description)
        }
        let token = headers[canonicalForm: "Sec-WebSocket-Protocol"].first { $0.hasPrefix(Self.tokenPrefix) }
        if let token {
            headers.replaceOrAdd(name: "Authorization", value: "Bearer \(token.dropFirst(Self.tokenPrefix.count))")
        }
        let words = (lines.first ?? "").split(separator: " ")
        self.head = HTTPRequestHead(
            version: .http1_1,
            method: .GET,
            uri: words.count > 1 ? String(words[1]) : "/",
            headers: headers
        )
    }

    /// The request as the broker is to see it, behind the address that it has come from.
    func proxied(from source: SocketAddress?) -> String {
        var text = "PROXY UNKNOWN\r\n"
        if let host = source?.ipAddress, let port = source?.port {
            text = "PROXY \(host.contains(":") ? "TCP6" : "TCP4") \(host) \(host) \(port) \(port)\r\n"
        }
        text += "GET /mqtt HTTP/1.1\r\n"
        for (name, value) in self.head.headers where !Self.ownFields.contains(name.lowercased()) {
            text += "\(name): \(value)\r\n"
        }
        return text + "Sec-WebSocket-Protocol: mqtt\r\n\r\n"
    }
}
