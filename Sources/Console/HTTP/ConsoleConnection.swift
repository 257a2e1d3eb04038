import NIOCore
import NIOHTTP1
import NIOSSL

/// One connection: takes a request at a time, has it answered by a task, and writes the answer.
final class ConsoleConnection: ChannelInboundHandler, RemovableChannelHandler {
    typealias InboundIn = HTTPServerRequestPart
    typealias OutboundOut = HTTPServerResponsePart

    struct Times: Sendable {
        /// How long a request may take to arrive.
        var request = TimeAmount.seconds(10)
        /// How long it may take until its answer is read.
        var answer = TimeAmount.seconds(30)
        /// How long a connection may be idle. Prometheus asks every minute or more often.
        var idle = TimeAmount.seconds(300)
    }

    /// All requests are small.
    private static let bodyBytesMax = 64 * 1024

    private let connections: OpenConnections
    private let times: Times
    private let answer: @Sendable (ConsoleRequest) async -> ConsoleResponse
    private var context: ChannelHandlerContext?
    private var head: HTTPRequestHead?
    private var body = ByteBuffer()
    private var task: Task<Void, Never>?
    private var timer: Scheduled<Void>?
    private(set) var isAnswering = false
    /// Where the client is.
    private(set) var host: String?

    init(
        _ connections: OpenConnections,
        times: Times,
        answer: @escaping @Sendable (ConsoleRequest) async -> ConsoleResponse
    ) {
        self.connections = connections
        self.times = times
        self.answer = answer
    }

    func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
        self.host = context.remoteAddress?.ipAddress
        guard self.connections.enter(self) else { return self.close() }
        self.close(after: self.times.request)
    }

    func handlerRemoved(context: ChannelHandlerContext) {
        self.timer?.cancel()
        self.task?.cancel()
        self.connections.leave(self)
        self.context = nil
    }

    func close() {
        self.context?.close(promise: nil)
    }

    /// Closes the connection unless something else is set before.
    private func close(after time: TimeAmount) {
        self.timer?.cancel()
        guard let context else { return }
        let bound = NIOLoopBound(self, eventLoop: context.eventLoop)
        self.timer = context.eventLoop.scheduleTask(in: time) { bound.value.close() }
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        switch self.unwrapInboundIn(data) {
        case .head(let head):
            self.head = head
            self.body.clear()
            self.connections.onRequest(self)
            self.close(after: self.times.request)
        case .body(var part):
            self.body.writeBuffer(&part)
            if self.body.readableBytes > Self.bodyBytesMax { self.close() }
        case .end:
            guard let head = self.head.take() else { return }
            self.respond(to: head, context)
        }
    }

    private func respond(to head: HTTPRequestHead, _ context: ChannelHandlerContext) {
        self.isAnswering = true
        self.close(after: self.times.answer)
        let body = Array(buffer: self.body)
        guard var request = ConsoleRequest(head, from: context.remoteAddress, body: body) else {
            return self.write(ConsoleResponse(ConsoleProblem(.badRequest, "The request URL is invalid.")), to: head)
        }
        request.isSecure = (try? context.pipeline.syncOperations.handler(type: NIOSSLServerHandler.self)) != nil
        let bound = NIOLoopBound(self, eventLoop: context.eventLoop)
        let answer = self.answer
        let loop = context.eventLoop
        self.task = Task { [request] in
            let response = await answer(request)
            guard let stream = response.stream, head.method != .HEAD else {
                return loop.execute { bound.value.write(response, to: head) }
            }
            loop.execute { bound.value.begin(response, to: head) }
            await stream { part in
                (try? await loop.flatSubmit { bound.value.write(part: part) }.get()) ?? false
            }
            loop.execute { bound.value.close() }
        }
    }

    private func write(_ response: ConsoleResponse, to request: HTTPRequestHead) {
        guard let context else { return }
        let keepsAlive = request.isKeepAlive && context.channel.isActive
        let head = response.head(request.version, keepsAlive: keepsAlive)
        context.write(self.wrapOutboundOut(.head(head)), promise: nil)
        if request.method != .HEAD {
            context.write(self.wrapOutboundOut(.body(.byteBuffer(response.content))), promise: nil)
        }
        let written = context.writeAndFlush(self.wrapOutboundOut(.end(nil)))
        written.assumeIsolated().whenComplete { _ in
            self.isAnswering = false
            if keepsAlive { self.close(after: self.times.idle) } else { self.close() }
        }
    }
}

extension ConsoleConnection {
    // MARK: Streams

    /// Sends the head of an answer that goes on.
    private func begin(_ response: ConsoleResponse, to request: HTTPRequestHead) {
        guard let context else { return }
        context.write(self.wrapOutboundOut(.head(response.head(request.version, keepsAlive: false))), promise: nil)
        context.writeAndFlush(self.wrapOutboundOut(.body(.byteBuffer(response.content))), promise: nil)
    }

    /// - Returns: true when the client has taken the part, false if it is gone.
    private func write(part: String) -> EventLoopFuture<Bool> {
        guard let context else { return self.connections.loop.makeSucceededFuture(false) }
        self.close(after: self.times.answer)
        let body = HTTPServerResponsePart.body(.byteBuffer(ByteBuffer(string: part)))
        let written = context.writeAndFlush(self.wrapOutboundOut(body))
        written.assumeIsolated().whenSuccess {
            // It may be silent for as long as nothing happens.
            self.timer?.cancel()
        }
        return written.map { true }.recover { _ in false }
    }
}

@available(*, unavailable)
extension ConsoleConnection: Sendable {}
