internal import NIOCore
import Support

/// An inbound stream, which reads one message, writes at most one response and closes. Owned by the gossip event loop.
final class InboundStreamHandler: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    private let shell: GossipShell
    private var decoder: StreamDecoder
    private var deadline: Scheduled<Void>?
    /// nil unless the stream was accepted.
    private var source: NodeAddress?
    private var isDone = false

    init(shell: GossipShell) {
        self.shell = shell
        self.decoder = StreamDecoder(sealing: shell.sealing)
    }

    func channelActive(context: ChannelHandlerContext) {
        let channel = context.channel
        self.source = self.shell.admit(channel.remoteAddress)
        guard self.source != nil else {
            self.isDone = true
            context.close(promise: nil)
            return
        }
        self.deadline = context.eventLoop.assumeIsolated().scheduleTask(in: self.shell.streamTimeout) {
            channel.close(promise: nil)
        }
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        guard !self.isDone, let source = self.source else { return }
        let buffer = self.unwrapInboundIn(data)
        let before = self.decoder.bufferedBytes
        do throws(WireError) {
            let message = try self.decoder.receive(buffer.readableBytesView)
            let isWithinBudget = self.shell.streamBytesChanged(source, by: self.decoder.bufferedBytes - before)
            guard let message else {
                if !isWithinBudget { self.end(context, nil) }
                return
            }
            let response = self.shell.received(message, from: source)
            self.end(context, response)
        } catch {
            _ = self.shell.streamBytesChanged(source, by: self.decoder.bufferedBytes - before)
            self.shell.malformedStream(error, from: context.channel.remoteAddress)
            if error.isKeyMismatch { self.shell.keyMismatches.onMismatchedRequest() }
            self.end(context, error.response?.encoded())
        }
    }

    func channelInactive(context: ChannelHandlerContext) {
        self.deadline?.cancel()
        self.isDone = true
        guard let source = self.source else { return }
        _ = self.shell.streamBytesChanged(source, by: -self.decoder.bufferedBytes)
        self.shell.streamClosed(source)
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        context.close(promise: nil)
    }

    private func end(_ context: ChannelHandlerContext, _ response: [UInt8]?) {
        self.isDone = true
        guard let response else {
            context.close(promise: nil)
            return
        }
        let channel = context.channel
        let bytes = self.shell.seal(stream: response, isResponse: true)
        context.writeAndFlush(self.wrapOutboundOut(ByteBuffer(bytes: bytes))).whenComplete { _ in
            channel.close(promise: nil)
        }
    }
}

@available(*, unavailable)
extension InboundStreamHandler: Sendable {}

/// An outbound stream, which writes its message once connected and reads one response. Owned by the gossip event loop.
final class OutboundStreamHandler: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    private let shell: GossipShell
    private let address: NodeAddress
    private let bytes: [UInt8]
    private let onOutcome: (Result<GossipMessage, StreamFailure>) -> Void
    private var decoder: StreamDecoder
    private var isDone = false

    /// - Parameter bytes: The message. The label and encryption are added once the stream is connected.
    init(
        shell: GossipShell,
        address: NodeAddress,
        bytes: [UInt8],
        onOutcome: @escaping (Result<GossipMessage, StreamFailure>) -> Void
    ) {
        self.shell = shell
        self.address = address
        self.bytes = bytes
        self.onOutcome = onOutcome
        self.decoder = StreamDecoder(sealing: shell.sealing, isResponse: true)
    }

    func channelActive(context: ChannelHandlerContext) {
        let bytes = self.shell.seal(stream: self.bytes, isResponse: false)
        context.writeAndFlush(self.wrapOutboundOut(ByteBuffer(bytes: bytes)), promise: nil)
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let buffer = self.unwrapInboundIn(data)
        do throws(WireError) {
            guard let message = try self.decoder.receive(buffer.readableBytesView) else { return }
            self.end(.success(message))
        } catch {
            self.shell.malformedStream(error, from: context.channel.remoteAddress)
            if error.isKeyMismatch { self.shell.keyMismatches.onMismatchedResponse(from: self.address, now: .now()) }
            self.end(.failure(.refused(error.reason)))
        }
        context.close(promise: nil)
    }

    func channelInactive(context: ChannelHandlerContext) {
        self.end(.failure(.refused("connection closed without a response")))
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        self.end(.failure(.unreachable((error as? IOError)?.plainReason ?? plainDescription(of: error))))
        context.close(promise: nil)
    }

    /// Reports the outcome. Later calls have no effect.
    func end(_ outcome: Result<GossipMessage, StreamFailure>) {
        guard !self.isDone else { return }
        self.isDone = true
        self.onOutcome(outcome)
    }
}

@available(*, unavailable)
extension OutboundStreamHandler: Sendable {}
