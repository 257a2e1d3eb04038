import NIOCore
import NIOHTTP1
import NIOSSL

/// An HTTP connection. It reads one request at a time, handles it in a task, and writes the response.
final class ConsoleConnection: ChannelInboundHandler, RemovableChannelHandler {
    typealias InboundIn = HTTPServerRequestPart
    typealias OutboundOut = HTTPServerResponsePart

    struct Times: Sendable {
        /// How long a request may take to arrive.
        var request = TimeAmount.seconds(10)
        /// How long it may take until the client has read the response.
        var response = TimeAmount.seconds(30)
        /// How long a connection may be idle. Prometheus asks every minute or more often.
        var idle = TimeAmount.seconds(300)
        /// How long a stopping server waits for pending responses.
        var stop: TimeAmount = .seconds(3)
    }

    /// The size limit of a request body. The API needs no large requests.
    private static let bodyBytesMax = 64 * 1024

    private let connections: OpenConnections
    private let http: HTTPHandlers
    private let times: Times
    private let open: WebSocketTunnel.Open
    private let handler: @Sendable (ConsoleRequest) async -> ConsoleResponse
    private var context: ChannelHandlerContext?
    private var head: HTTPRequestHead?
    private var body = ByteBuffer()
    private var task: Task<Void, Never>?
    private var timer: Scheduled<Void>?
    private var tunnel: WebSocketTunnel?
    /// The authorization of the event stream, if this connection carries one.
    private var grant: AccessGrant?
    /// The last response has been written, and further input is discarded.
    private var isClosing: Bool = false
    private(set) var isResponding = false {
        didSet { self.connections.finishDrainIfIdle() }
    }
    /// The client's IP address.
    private(set) var host: String?

    init(
        _ connections: OpenConnections,
        http: HTTPHandlers,
        times: Times,
        open: @escaping WebSocketTunnel.Open,
        handler: @escaping @Sendable (ConsoleRequest) async -> ConsoleResponse
    ) {
        self.connections = connections
        self.http = http
        self.times = times
        self.open = open
        self.handler = handler
    }

    func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
        self.host = context.remoteAddress?.ipAddress
        self.connections.enter(self)
        self.close(after: self.times.request)
    }

    func handlerRemoved(context: ChannelHandlerContext) {
        self.timer?.cancel()
        self.task?.cancel()
        self.connections.leave(self)
        self.context = nil
    }

    func close() {
        self.isClosing = true
        self.context?.close(promise: nil)
    }

    /// Schedules closing the connection, replacing any earlier timeout.
    private func close(after time: TimeAmount) {
        self.timer?.cancel()
        guard let context else { return }
        let bound = NIOLoopBound(self, eventLoop: context.eventLoop)
        self.timer = context.eventLoop.scheduleTask(in: time) { bound.value.close() }
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        guard !self.isClosing else { return }
        switch self.unwrapInboundIn(data) {
        case .head(let head):
            self.head = head
            self.body.clear()
            self.connections.onRequest(self)
            self.close(after: self.times.request)
            self.prepareForBody(of: head, context)
        case .body(var part):
            self.body.writeBuffer(&part)
            if self.body.readableBytes > Self.bodyBytesMax { self.refuse(Self.bodyTooLarge) }
        case .end:
            guard let head = self.head else { return }
            self.respond(to: head, context)
        }
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        guard !self.isClosing else { return }
        if let decoding = error as? ByteToMessageDecoderError, case .leftoverDataWhenDone(let bytes) = decoding {
            self.tunnel?.append(bytes)
            return
        }
        guard let syntax = error as? HTTPParserError, !self.isResponding else { return self.close() }
        if case .headerOverflow = syntax {
            self.refuse(
                ConsoleProblem(.headersTooLarge, "Send fewer or shorter headers, or clear this site's cookies.")
            )
        } else {
            self.refuse(ConsoleProblem(.badRequest, "The request is not valid HTTP/1.1."))
        }
    }

    private static var bodyTooLarge: ConsoleProblem {
        ConsoleProblem(.bodyTooLarge, "The request body must not exceed \(Self.bodyBytesMax) bytes.")
    }

    /// Refuses an oversized body before it arrives, or tells a waiting client to send it. [RFC 9110, 10.1.1]
    private func prepareForBody(of head: HTTPRequestHead, _ context: ChannelHandlerContext) {
        if let text = head.headers[canonicalForm: "Content-Length"].first, (Int(text) ?? Int.max) > Self.bodyBytesMax {
            return self.refuse(Self.bodyTooLarge)
        }
        let isWaiting: Bool = head.headers[canonicalForm: "Expect"].contains { $0.lowercased() == "100-continue" }
        guard isWaiting, head.version == .http1_1 else { return }
        let interim: HTTPResponseHead = HTTPResponseHead(version: .http1_1, status: .continue)
        context.writeAndFlush(self.wrapOutboundOut(.head(interim)), promise: nil)
    }

    private func respond(to head: HTTPRequestHead, _ context: ChannelHandlerContext) {
        let body = Array(buffer: self.body)
        guard var request = ConsoleRequest(head, from: context.remoteAddress, body: body) else {
            return self.refuse(ConsoleProblem(.badRequest, "The request URL or Host header is invalid."))
        }
        self.head = nil
        self.isResponding = true
        self.close(after: self.times.response)
        request.isSecure = (try? context.pipeline.syncOperations.handler(type: NIOSSLServerHandler.self)) != nil
        request.localPort = context.localAddress?.port
        if let upgrade = ConsoleUpgradeRequest(request) { return self.authorize(upgrade, context.channel) }
        let bound = NIOLoopBound(self, eventLoop: context.eventLoop)
        let handler = self.handler
        let loop = context.eventLoop
        self.task = Task { [request] in
            let response = await handler(request)
            guard let stream = response.stream, head.method != .HEAD else {
                return loop.execute { bound.value.write(response, to: head) }
            }
            loop.execute { bound.value.begin(response, to: head) }
            await stream { part in
                (try? await loop.flatSubmit { bound.value.write(part: part) }.get()) ?? false
            }
            loop.execute { bound.value.endStream() }
        }
    }

    private func write(_ response: ConsoleResponse, to request: HTTPRequestHead) {
        guard let context, !self.isClosing else { return }
        // NIO's decoder stops after a request for another protocol, such as h2c, even if the server declines it.
        let stopsDecoder: Bool = request.headers.contains(name: "Upgrade") || request.method == .CONNECT
        let keepsAlive: Bool = request.isKeepAlive && !stopsDecoder && response.stream == nil
        let written = self.send(response, to: request, keepsAlive: keepsAlive, context)
        written.assumeIsolated().whenComplete { result in
            self.isResponding = false
            guard keepsAlive, case .success = result else { return self.close() }
            self.close(after: self.times.idle)
            // Writing the end of the response adds no bytes, but releases the next pipelined request. Delaying it until
            // now keeps unread responses from piling up.
            self.context?.writeAndFlush(self.wrapOutboundOut(.end(nil)), promise: nil)
        }
    }

    /// Sends an error and ends the connection. Input is still read for a while, because closing a socket with unread data resets
    /// it, and the client could lose the response. [RFC 9112, 9.6]
    private func refuse(_ problem: ConsoleProblem) {
        guard let context, !self.isClosing else { return }
        self.isClosing = true
        self.isResponding = false
        self.close(after: self.times.request)
        let written = self.send(ConsoleResponse(problem), to: self.head, keepsAlive: false, context)
        written.assumeIsolated().whenComplete { _ in self.context?.close(mode: .output, promise: nil) }
    }

    /// Writes the head and the content of a response, but not its end.
    private func send(
        _ response: ConsoleResponse,
        to request: HTTPRequestHead?,
        keepsAlive: Bool,
        _ context: ChannelHandlerContext
    ) -> EventLoopFuture<Void> {
        let head: HTTPResponseHead = response.head(request?.version ?? .http1_1, keepsAlive: keepsAlive)
        let content: ByteBuffer = response.content
        guard request?.method != HTTPMethod.HEAD, content.readableBytes > 0 else {
            return context.writeAndFlush(self.wrapOutboundOut(.head(head)))
        }
        context.write(self.wrapOutboundOut(.head(head)), promise: nil)
        return context.writeAndFlush(self.wrapOutboundOut(.body(.byteBuffer(content))))
    }
}

extension ConsoleConnection {
    // MARK: WebSocket

    private func authorize(_ upgrade: ConsoleUpgradeRequest, _ channel: any Channel) {
        let loop: any EventLoop = channel.eventLoop
        let bound: NIOLoopBound<ConsoleConnection> = NIOLoopBound(self, eventLoop: loop)
        let open: WebSocketTunnel.Open = self.open
        Task {
            do throws(ConsoleProblem) {
                let (socket, grant) = try await open(upgrade.request)
                loop.execute {
                    let tunnel: WebSocketTunnel = WebSocketTunnel(client: channel, upgrade: upgrade, grant: grant)
                    bound.value.tunnel = tunnel
                    tunnel.connect(to: socket, replacing: bound.value, bound.value.http)
                }
            } catch {
                loop.execute { bound.value.refuse(error) }
            }
        }
    }

    // MARK: Streams

    /// Sends the head of a streaming response.
    private func begin(_ response: ConsoleResponse, to request: HTTPRequestHead) {
        guard let context, !self.isClosing else { return }
        self.connections.leave(self)
        self.timer?.cancel()
        self.grant = response.grant
        self.grant?.watch(on: context.channel) { self.endStream() }
        // A failure closes the channel, which cancels the stream.
        _ = self.send(response, to: request, keepsAlive: false, context)
    }

    private func endStream() {
        guard let context, !self.isClosing else { return }
        self.isClosing = true
        self.task?.cancel()
        context.writeAndFlush(self.wrapOutboundOut(.end(nil)), promise: nil)
        self.close()
    }

    /// - Returns: true once the part has been written to the socket; false if the client is gone or no longer
    ///   authorized.
    private func write(part: String) -> EventLoopFuture<Bool> {
        guard let context, !self.isClosing, self.grant?.isValid() != false else {
            return self.connections.loop.makeSucceededFuture(false)
        }
        self.close(after: self.times.response)
        let body = HTTPServerResponsePart.body(.byteBuffer(ByteBuffer(string: part)))
        let written = context.writeAndFlush(self.wrapOutboundOut(body))
        written.assumeIsolated().whenSuccess {
            // A stream has no timeout while it waits for events.
            self.timer?.cancel()
        }
        return written.map { true }.recover { _ in false }
    }
}

@available(*, unavailable)
extension ConsoleConnection: Sendable {}
