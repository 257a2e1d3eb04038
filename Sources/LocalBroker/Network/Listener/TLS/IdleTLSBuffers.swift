import NIOCore

/// Returns the memory of a TLS connection's buffers to the system when a burst is over. NIO's handler keeps one buffer
/// for each direction, at its peak size. After a 200 kB message in each direction, a connection keeps 55 kB with this
/// type and 317 kB without it (the workload of `test_tls_memory.py`).
///
/// The buffers are private to the TLS handler, so they are captured from its output. The handler would copy a buffer
/// that is still referenced here, so each reference is dropped before the handler reuses the buffer. Owned by the
/// shard's event loop.
final class IdleTLSBuffers {
    /// A smaller read or write touches too few pages to be worth a timer.
    private static let burstBytes = 8 * 1024
    static let idleTime = TimeAmount.milliseconds(500)

    private var plaintext: ByteBuffer?
    private var ciphertext: ByteBuffer?
    private var isTimerArmed = false
    private var sawBurst = false

    /// The handlers for either side of the TLS handler, from the socket inwards.
    static func around(_ tls: any ChannelHandler) -> [any ChannelHandler] {
        let buffers = IdleTLSBuffers()
        return [Tap(buffers, isEncrypted: true), tls, Tap(buffers, isEncrypted: false)]
    }

    private func onUse(of bytes: Int, _ context: ChannelHandlerContext) {
        guard bytes >= Self.burstBytes else { return }
        if self.isTimerArmed { self.sawBurst = true } else { self.releaseWhenIdle(context.channel) }
    }

    private func releaseWhenIdle(_ channel: any Channel) {
        self.isTimerArmed = true
        self.sawBurst = false
        channel.eventLoop.assumeIsolated().scheduleTask(in: Self.idleTime) {
            // Reading the option fails only if the connection has ended.
            guard channel.isActive, let unsent = try? channel.syncOptions?.getOption(.bufferedWritableBytes) else {
                return
            }
            guard !self.sawBurst, unsent == 0 else { return self.releaseWhenIdle(channel) }
            self.isTimerArmed = false
            // This modifies storage that is shared with the handler, but is no longer read. The socket has taken the
            // ciphertext, and receivers of plaintext copy what they keep. Had the handler written since, it would have
            // made a copy.
            for case let buffer? in [self.plaintext.take(), self.ciphertext.take()] {
                buffer.withVeryUnsafeBytes { ProcessMemory.release(UnsafeMutableRawBufferPointer(mutating: $0)) }
            }
        }
    }

    private final class Tap: ChannelDuplexHandler {
        typealias InboundIn = ByteBuffer
        typealias OutboundIn = ByteBuffer

        private let buffers: IdleTLSBuffers
        private let isEncrypted: Bool

        init(_ buffers: IdleTLSBuffers, isEncrypted: Bool) {
            self.buffers = buffers
            self.isEncrypted = isEncrypted
        }

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            self.buffers.plaintext = self.isEncrypted ? nil : self.kept(self.unwrapInboundIn(data), context)
            context.fireChannelRead(data)
        }

        func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
            self.buffers.ciphertext = self.isEncrypted ? self.kept(self.unwrapOutboundIn(data), context) : nil
            context.write(data, promise: promise)
        }

        private func kept(_ buffer: ByteBuffer, _ context: ChannelHandlerContext) -> ByteBuffer? {
            self.buffers.onUse(of: buffer.readableBytes, context)
            return self.buffers.isTimerArmed ? buffer : nil
        }
    }
}

@available(*, unavailable)
extension IdleTLSBuffers: Sendable {}
