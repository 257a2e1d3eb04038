import NIOCore
import NIOHTTP1

/// Carries MQTT over a WebSocket: responds to the opening request, takes payloads out of frames, and sends each flush
/// as one frame. [RFC 6455, MQTT 6]
///
/// `Connection` sees only a stream of bytes. This handler buffers nothing but an incomplete control frame, so pausing
/// reads still slows the client down through TCP flow control.
final class WebSocketHandler: ChannelDuplexHandler {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer
    typealias OutboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    private enum Phase {
        /// A `WebSocketRequestReader` in front of this handler consumes all input.
        case opening
        case open
        /// The close frame or a refusal has been sent. If `isTimed`, this handler closes the connection after a
        /// timeout.
        case closing(isTimed: Bool)
        case closed
    }

    /// How long the client has to read the close frame or refusal, and to close its side.
    private static let closeTime = TimeAmount.seconds(2)
    /// Payloads up to this size, in bytes, are copied after their frame's header and sent together with it.
    private static let copiedPayloadMax = 16 * 1024

    private let path: String
    private let origins: WebSocketOrigins
    private let shard: Shard
    private var onHeaders: ((HTTPHeaders) -> Void)?
    private var decoder: WebSocketDecoder
    private var phase = Phase.opening
    private var closeCode = WebSocketCloseCode.normal
    /// The last ping that arrived while the socket was not writable. [RFC 6455, 5.5.3]
    private var owedPong: ByteBuffer?
    private var context: ChannelHandlerContext?

    /// - Parameter onHeaders: called with the headers of the opening request, before it is accepted or refused.
    init(
        path: String,
        origins: WebSocketOrigins,
        shard: Shard,
        payloadMax: Int,
        onHeaders: ((HTTPHeaders) -> Void)? = nil
    ) {
        self.onHeaders = onHeaders
        self.path = path
        self.origins = origins
        self.shard = shard
        self.decoder = WebSocketDecoder(payloadMax: payloadMax)
    }

    func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
        let reader: WebSocketRequestReader = WebSocketRequestReader(
            path: self.path,
            origins: self.origins,
            mayBuffer: { bytes in self.mayBuffer(bytes) },
            onHeaders: self.onHeaders.take(),
            onDecision: { decision, rest in self.onRequest(decision, rest: rest) }
        )
        do {
            try context.pipeline.syncOperations.addHandler(reader, position: .before(self))
        } catch {
            context.close(promise: nil)
        }
    }

    func handlerRemoved(context: ChannelHandlerContext) {
        self.context = nil
    }

    func channelInactive(context: ChannelHandlerContext) {
        self.phase = .closed
        context.fireChannelInactive()
    }

    // MARK: Inbound

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let buffer = self.unwrapInboundIn(data)
        switch self.phase {
        case .open: self.readFrames(buffer, context)
        case .closing: self.readClosing(buffer, context)
        case .opening, .closed: break
        }
    }

    /// While memory is short, only a little input is buffered for a client that has not connected yet.
    private func mayBuffer(_ bytes: Int) -> Bool {
        guard bytes > Connection.maximumUnauthenticatedBytes, self.shard.limits.refusesClients else { return true }
        self.shard.beginTick()
        self.shard.note(.memory)
        return false
    }

    private func onRequest(_ decision: WebSocketRequest.Decision, rest: ByteBuffer) {
        guard case .opening = self.phase, let context = self.context else { return }
        switch decision {
        case .accept(let response):
            self.phase = .open
            context.writeAndFlush(self.wrapOutboundOut(ByteBuffer(string: response)), promise: nil)
            if rest.readableBytes > 0 { self.readFrames(rest, context) }
        case .refuse(let status, let reason):
            let response = WebSocketRequest.refusal(status: status, reason: reason)
            context.writeAndFlush(self.wrapOutboundOut(ByteBuffer(string: response)), promise: nil)
            self.closeSlowly(context, promise: nil)
            context.fireErrorCaught(WebSocketError.refused(status: status, reason))
        }
    }

    private func readFrames(_ buffer: ByteBuffer, _ context: ChannelHandlerContext) {
        // The shard lends this buffer for the read. No later handler keeps it.
        let end = self.shard.buffers.withUnmasked { payload in
            let end = self.decode(buffer, into: &payload, context)
            if payload.readableBytes > 0 { context.fireChannelRead(self.wrapInboundOut(payload)) }
            return end
        }
        switch (end, self.phase) {
        case (.close(let code), .open):
            var frame = ByteBuffer()
            WebSocketFraming.writeClose(code: code, into: &frame)
            self.phase = .closing(isTimed: false)
            context.writeAndFlush(self.wrapOutboundOut(frame), promise: nil)
            context.close(promise: nil)
        case (.close, .closing):
            // `Connection` has already closed in response to the payload. This frame is either the client's reply to
            // that close, or a close that the client began independently.
            context.close(promise: nil)
        case (.violation(let code, let error), .open):
            self.closeCode = code
            context.fireErrorCaught(error)
        default: break
        }
    }

    private enum End {
        case close(code: UInt16?)
        case violation(WebSocketCloseCode, WebSocketError)
    }

    /// Extracts the payloads from a read and responds to pings. Returns the reason if the input has ended.
    private func decode(_ buffer: ByteBuffer, into payload: inout ByteBuffer, _ context: ChannelHandlerContext) -> End?
    {
        buffer.withUnsafeReadableBytes { bytes in
            var at = 0
            do throws(WebSocketError) {
                while let control = try self.decoder.next(in: bytes, at: &at, payload: &payload) {
                    switch control {
                    case .ping(let data): self.onPing(data, context)
                    case .close(let code): return .close(code: code)
                    }
                }
            } catch {
                guard case .violation(let code, _) = error else { return nil }
                return .violation(code, error)
            }
            return nil
        }
    }

    /// Reads after this side has closed: only the client's close frame matters.
    private func readClosing(_ buffer: ByteBuffer, _ context: ChannelHandlerContext) {
        buffer.withUnsafeReadableBytes { bytes in
            var at = 0
            var ignored = ByteBuffer()
            while true {
                // After an error just wait for the timeout.
                guard let control = try? self.decoder.next(in: bytes, at: &at, payload: &ignored) else { return }
                if case .close = control { break }
            }
            context.close(promise: nil)
        }
    }

    // MARK: Pings

    private func onPing(_ data: ByteBuffer, _ context: ChannelHandlerContext) {
        guard context.channel.isWritable else {
            self.owedPong = data
            return
        }
        var frame = ByteBuffer()
        WebSocketFraming.writeControl(.pong, data, into: &frame)
        context.writeAndFlush(self.wrapOutboundOut(frame), promise: nil)
    }

    func channelWritabilityChanged(context: ChannelHandlerContext) {
        if case .open = self.phase, context.channel.isWritable, let data = self.owedPong.take() {
            self.onPing(data, context)
        }
        context.fireChannelWritabilityChanged()
    }

    // MARK: Outbound

    func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        guard case .open = self.phase else {
            promise?.fail(ChannelError.ioOnClosedChannel)
            return
        }
        let payload = self.unwrapOutboundIn(data)
        var frame = self.shard.buffers.take()
        WebSocketFraming.writeHeader(.binary, length: payload.readableBytes, into: &frame)
        if payload.readableBytes <= Self.copiedPayloadMax {
            frame.writeImmutableBuffer(payload)
            context.write(self.wrapOutboundOut(frame), promise: promise)
        } else {
            context.write(self.wrapOutboundOut(frame), promise: nil)
            context.write(data, promise: promise)
        }
        self.shard.buffers.recycle(frame)
    }

    func close(context: ChannelHandlerContext, mode: CloseMode, promise: EventLoopPromise<Void>?) {
        switch (self.phase, mode) {
        case (.opening, _), (.closed, _), (_, .input), (.closing(isTimed: false), .all):
            context.close(mode: mode, promise: promise)
        case (.closing, _):
            promise?.succeed()
        case (.open, .output):
            self.sendClose(context)
            self.phase = .closing(isTimed: false)
            context.close(mode: .output, promise: promise)
        case (.open, .all):
            self.sendClose(context)
            self.closeSlowly(context, promise: promise)
        }
    }

    private func sendClose(_ context: ChannelHandlerContext) {
        if self.shard.isStopping || self.shard.isDraining, self.closeCode == .normal { self.closeCode = .goingAway }
        var frame = ByteBuffer()
        WebSocketFraming.writeClose(code: self.closeCode.rawValue, into: &frame)
        context.writeAndFlush(self.wrapOutboundOut(frame), promise: nil)
    }

    /// Stops sending, and gives the client a moment to read the rest and to close too. [RFC 6455, 7.1.1]
    private func closeSlowly(_ context: ChannelHandlerContext, promise: EventLoopPromise<Void>?) {
        self.phase = .closing(isTimed: true)
        context.close(mode: .output, promise: promise)
        let bound = NIOLoopBound(self, eventLoop: context.eventLoop)
        context.eventLoop.scheduleTask(in: Self.closeTime) {
            guard case .closing = bound.value.phase else { return }
            bound.value.context?.close(promise: nil)
        }
    }
}

@available(*, unavailable)
extension WebSocketHandler: Sendable {}
