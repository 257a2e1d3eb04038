package import NIOCore

/// Why a compressed connection cannot continue.
package struct CompressedStreamError: CompressionFailure, CustomStringConvertible {
    package let description: String

    package init(compressionProblem: String) {
        self.description = "the compressed stream is invalid: \(compressionProblem)"
    }
}

/// Turns each direction of a connection into one zstd stream. Both ends of a bridge use it after CONNACK, so credentials
/// are never compressed, and nothing is allocated before the login. Each write can be decoded as soon as it has arrived.
///
/// A few bytes can expand to gigabytes, so input is expanded only on demand: in small pieces, while the next handler is
/// reading, and for a limited turn of the event loop. The socket is not read while compressed input is left. The next
/// handler must therefore call `setReading` instead of setting the channel's `autoRead` option.
///
/// Owned by the channel's event loop.
package final class ZstdStreamHandler: ChannelDuplexHandler {
    package typealias InboundIn = ByteBuffer
    package typealias InboundOut = ByteBuffer
    package typealias OutboundIn = ByteBuffer
    package typealias OutboundOut = ByteBuffer

    /// The window of each end, as a power of two. A broker has one stream for each of many bridges, and sends little.
    package enum Role: Int32 {
        case bridge = 15
        case broker = 14
    }

    private static let pieceBytes: Int = 16 << 10
    private static let turnBytes: Int = 256 << 10
    /// How much is still expanded after the connection has closed.
    private static let finalBytes: Int = 1 << 20
    /// A task without a delay would run before the event loop polls the other sockets.
    private static let turnPause: TimeAmount = .microseconds(50)

    private let compressor: ZstdCompressor<CompressedStreamError>
    private let decompressor: ZstdDecompressor<CompressedStreamError>
    private var context: ChannelHandlerContext?
    private var plainBytes: Int
    private var offsets: CompressedOffsets = CompressedOffsets()
    private var input: ByteBuffer
    private var isWanted: Bool
    private var readsSocket: Bool?
    private var isExpanding: Bool = false
    private var isTurnScheduled: Bool = false
    private var hasFailed: Bool = false

    /// - Parameters:
    ///   - level: zstd's level for the outgoing stream.
    ///   - plainBytes: how many outgoing bytes precede the stream.
    ///   - input: the beginning of the incoming stream, if it has been read already.
    ///   - isReading: whether the next handler is reading.
    package init(
        _ role: Role,
        level: Int32 = 1,
        plainBytes: Int = 0,
        input: ByteBuffer = ByteBuffer(),
        isReading: Bool
    ) throws(CompressedStreamError) {
        self.compressor = try ZstdCompressor(level: level, windowLog: role.rawValue, tableLog: role.rawValue - 2)
        self.decompressor = try ZstdDecompressor(windowLogMax: Role.bridge.rawValue)
        (self.plainBytes, self.input, self.isWanted) = (plainBytes, input, isReading)
    }

    /// Whether received bytes have yet to be passed on.
    package var hasInput: Bool {
        !self.hasFailed && (self.input.readableBytes > 0 || self.decompressor.mayHoldOutput)
    }

    package func setReading(_ isReading: Bool) {
        self.isWanted = isReading
        if !self.isExpanding { self.continueLater() }
    }

    /// How many written bytes the other end cannot decode without the last `count` bytes of the socket.
    package func contentBytes(ofLast count: Int) -> Int { self.offsets.content(ofLast: count) }

    // MARK: Channel events

    package func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
        self.continueLater()
    }

    package func handlerRemoved(context: ChannelHandlerContext) { self.context = nil }

    package func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        var content: ByteBuffer = Self.unwrapOutboundIn(data)
        let count: Int = content.readableBytes
        var output: ByteBuffer = ByteBuffer()
        if self.plainBytes > 0, let plain: ByteBuffer = content.readSlice(length: min(self.plainBytes, count)) {
            self.plainBytes -= plain.readableBytes
            output.writeImmutableBuffer(plain)
        }
        do throws(CompressedStreamError) {
            if content.readableBytes > 0 { try self.compressor.compress(content, flush: true, into: &output) }
        } catch {
            promise?.fail(error)
            return self.fail(error, context)
        }
        self.offsets.onWrite(content: count, compressed: output.readableBytes)
        // NIO counts only the readable bytes of the buffers that wait for the socket.
        if output.readableBytes < output.capacity / 4 { output = ByteBuffer(bytes: output.readableBytesView) }
        context.write(Self.wrapOutboundOut(output), promise: promise)
    }

    package func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        guard !self.hasFailed else { return }
        // The bytes are copied, because the read buffer is reused.
        self.input.writeImmutableBuffer(Self.unwrapInboundIn(data))
        if !self.isTurnScheduled { self.expand(bytesMax: Self.turnBytes, context) }
    }

    /// Passes on the last packets even if the next handler is not reading, because they may include DISCONNECT.
    package func channelInactive(context: ChannelHandlerContext) {
        if self.hasInput {
            self.expand(bytesMax: Self.finalBytes, isFinal: true, context)
            context.fireChannelReadComplete()
        }
        self.hasFailed = true
        context.fireChannelInactive()
    }

    // MARK: Expanding

    private func expand(bytesMax: Int, isFinal: Bool = false, _ context: ChannelHandlerContext) {
        guard !exchange(&self.isExpanding, with: true) else { return }
        var remaining: Int = bytesMax
        while self.hasInput, self.isWanted || isFinal, remaining > 0 {
            var piece: ByteBuffer = ByteBuffer()
            do throws(CompressedStreamError) {
                _ = try self.decompressor.decompress(&self.input, into: &piece, outputBytesMax: Self.pieceBytes)
            } catch {
                self.fail(error, context)
                break
            }
            // Empty frames produce nothing, but must not prolong the turn without limit.
            remaining -= max(piece.readableBytes, 256)
            if piece.readableBytes > 0 { context.fireChannelRead(Self.wrapInboundOut(piece)) }
        }
        if self.input.readableBytes == 0 { self.input = ByteBuffer() }
        self.isExpanding = false
        self.continueLater()
    }

    /// Reads the socket if no input is left, and otherwise schedules the next turn.
    private func continueLater() {
        guard let context: ChannelHandlerContext = self.context else { return }
        let readsSocket: Bool = self.isWanted && !self.hasInput
        if exchange(&self.readsSocket, with: readsSocket) != readsSocket {
            // This fails only if the channel is closed already.
            try? context.channel.syncOptions?.setOption(.autoRead, value: readsSocket)
        }
        guard self.isWanted, self.hasInput, !exchange(&self.isTurnScheduled, with: true) else { return }
        context.eventLoop.assumeIsolated().scheduleTask(in: Self.turnPause) {
            self.isTurnScheduled = false
            guard let context: ChannelHandlerContext = self.context else { return }
            self.expand(bytesMax: Self.turnBytes, context)
            context.fireChannelReadComplete()
        }
    }

    private func fail(_ error: CompressedStreamError, _ context: ChannelHandlerContext) {
        (self.hasFailed, self.input) = (true, ByteBuffer())
        context.fireErrorCaught(error)
    }
}

@available(*, unavailable)
extension ZstdStreamHandler: Sendable {}
