import DunlinClient
import DunlinCompression
import NIOCore
import Protocol

/// The last handler of a bridge's local or remote channel. Owned by the bridge's event loop.
///
/// It keeps unread bytes and remembers a close, so that nothing is lost between the handshake and the splice.
final class BridgeEndpoint: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    enum Event {
        /// New bytes are available.
        case read
        case readComplete
        /// The socket has received bytes, which TLS or WebSocket may not pass on yet.
        case inputProgress
        case writabilityChanged
        case closed
    }

    private static let handshakePacketSizeMax: Int = 256 * 1024

    /// The receiver of events. It is released when the channel closes, which breaks the reference cycle with the
    /// current owner.
    var onEvent: ((Event) -> Void)?
    private(set) var isClosed: Bool = false
    /// The error that closed the channel, if any.
    private(set) var error: (any Error)?
    private var context: ChannelHandlerContext?
    private var unread: ByteBuffer?
    private var stream: ZstdStreamHandler?
    private var isReading: Bool = true
    private var discardsInput: Bool = false

    var socket: RemoteSocket? { self.context.map { RemoteSocket(channel: $0.channel, stream: self.stream) } }
    var isWritable: Bool { self.context?.channel.isWritable ?? true }

    func takeBytes() -> ByteBuffer? { self.unread.take() }

    /// Removes the next packet from the unread bytes, if it is complete.
    func takePacket(version: ProtocolVersion) throws(ProtocolError) -> Packet? {
        guard let buffer: ByteBuffer = self.unread else { return nil }
        let bytes: RawSpan = buffer.readableBytesSpan
        guard let frame = try FrameScanner.next(in: bytes, from: 0, maximumPacketSize: Self.handshakePacketSizeMax)
        else { return nil }
        self.unread?.moveReaderIndex(forwardBy: frame.end)
        guard version == .v5, frame.type == .connAck, frame.end - frame.bodyStart == 2 else {
            return try PacketDecoder.decode(frame, in: bytes, version: version, from: .server)
        }
        // Only MQTT 3 has a CONNACK of this length. Such a server has misread the CONNECT, whatever its return code.
        return .connAck(ConnAck(sessionPresent: false, reason: .unsupportedProtocolVersion))
    }

    var nextByte: UInt8? { self.unread?.readableBytesView.first }

    func send(_ packet: Packet, version: ProtocolVersion) throws(ProtocolError) {
        var bytes: ByteBuffer = ByteBuffer()
        try packet.encode(into: &bytes, version: version)
        self.write(bytes)
        self.flush()
    }

    func write(_ bytes: ByteBuffer) {
        self.context?.write(Self.wrapOutboundOut(bytes), promise: nil)
    }

    /// - Parameter onWritten: called when the bytes have reached the socket, possibly during `flush()`.
    func write(_ bytes: ByteBuffer, onWritten: @escaping () -> Void) {
        self.context?.write(Self.wrapOutboundOut(bytes)).assumeIsolated().whenComplete { result in
            guard case .failure(let error) = result else { return onWritten() }
            // A failed write closes the channel without `errorCaught`.
            if self.error == nil, error is IOError { self.error = error }
        }
    }

    func flush() {
        self.context?.flush()
    }

    func setReading(_ isReading: Bool) {
        guard isReading != self.isReading else { return }
        self.isReading = isReading
        if let stream { return stream.setReading(isReading) }
        // This fails only on a closed channel.
        try? self.context?.channel.syncOptions?.setOption(.autoRead, value: isReading)
    }

    /// Compresses everything that follows the packets that have been sent and taken.
    func beginCompression(level: Int32) throws {
        guard let context else { throw ChannelError.ioOnClosedChannel }
        let input: ByteBuffer = self.unread.take() ?? ByteBuffer()
        let stream = try ZstdStreamHandler(.bridge, level: level, input: input, isReading: self.isReading)
        try context.pipeline.syncOperations.addHandler(stream, position: .before(self))
        try InputProgress.report(on: context.channel)
        self.stream = stream
    }

    /// Closes the channel without further events.
    func close() {
        self.onEvent = nil
        self.discardsInput = true
        self.context?.close(promise: nil)
    }

    /// Closes the channel after giving the peer time to close first. Closing with unread input sends a TCP reset, which
    /// can discard the bridge's DISCONNECT.
    func close(within timeout: TimeAmount, then done: @escaping () -> Void) {
        self.onEvent = nil
        self.discardsInput = true
        guard let context else { return done() }
        self.setReading(true)
        let timer: Scheduled<Void> = context.eventLoop.assumeIsolated().scheduleTask(in: timeout) { self.close() }
        context.channel.closeFuture.assumeIsolated().whenComplete { _ in
            timer.cancel()
            done()
        }
    }

    // MARK: Channel events

    func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
    }

    func handlerRemoved(context: ChannelHandlerContext) {
        self.context = nil
        self.onClosed()
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        guard !self.discardsInput else { return }
        self.unread.setOrWriteImmutableBuffer(Self.unwrapInboundIn(data))
        self.emit(.read)
    }

    func channelReadComplete(context: ChannelHandlerContext) {
        self.emit(.readComplete)
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        if event is InputProgress { self.emit(.inputProgress) }
    }

    func channelWritabilityChanged(context: ChannelHandlerContext) {
        self.emit(.writabilityChanged)
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        if self.error == nil { self.error = error }
        context.close(promise: nil)
    }

    func channelInactive(context: ChannelHandlerContext) {
        self.onClosed()
    }

    private func emit(_ event: Event) {
        // Copy the closure, because it may assign `onEvent` while it runs.
        let receiver: ((Event) -> Void)? = self.onEvent
        receiver?(event)
    }

    private func onClosed() {
        guard !self.isClosed else { return }
        self.isClosed = true
        self.emit(.closed)
        self.onEvent = nil
    }
}

@available(*, unavailable)
extension BridgeEndpoint: Sendable {}
