import NIOCore
import Synchronization

/// The state of one `InProcessChannel`. Owned by the channel's event loop.
///
/// Writes are copied into the peer's inbox, so that the writer can reuse its buffer at once without an allocation.
final class InProcessChannelCore: ChannelCore {
    /// A buffer with a larger capacity than this is released after use instead of being reused.
    private static let reusedBytesMax: Int = 256 * 1024

    let closePromise: EventLoopPromise<Void>
    private let eventLoop: any EventLoop
    /// `channel` and `peer` are nil after the close, which breaks the reference cycles.
    private var channel: InProcessChannel?
    private var peer: InProcessChannelCore?

    /// Bytes written by the peer. Only the first `flushedBytes` may be read.
    private var inbox: ByteBuffer = ByteBuffer()
    private var flushedBytes: Int = 0
    /// The buffer that becomes the inbox while the pipeline reads the previous inbox.
    private var spare: ByteBuffer = ByteBuffer()
    private var isAutoRead: Bool = true
    private var isReadPending: Bool = false
    private var isDeliveryScheduled: Bool = false
    private var hasInputEnded: Bool = false

    private var waterMark: ChannelOptions.Types.WriteBufferWaterMark = .init(low: 64 * 1024, high: 128 * 1024)
    private var unflushedPromises: [EventLoopPromise<Void>] = []
    /// Writes flushed while the channel was unwritable. They complete when the peer reads.
    private var flushedPromises: [EventLoopPromise<Void>] = []
    private var isOutputClosed: Bool = false

    init(on eventLoop: any EventLoop) {
        self.eventLoop = eventLoop
        self.closePromise = eventLoop.makePromise()
    }

    func attach(to channel: InProcessChannel, peer: InProcessChannelCore) {
        self.channel = channel
        self.peer = peer
    }

    func activate() {
        guard let channel: InProcessChannel = self.channel, !channel.isActive else { return }
        channel.activeFlag.store(true, ordering: .relaxed)
        channel.pipeline.syncOperations.fireChannelRegistered()
        if channel.isActive { channel.pipeline.syncOperations.fireChannelActive() }
        self.readIfAutomatic()
        self.scheduleDelivery()
    }

    // MARK: Writing

    private var unreadBytes: Int { self.peer?.inbox.readableBytes ?? 0 }

    func write0(_ data: NIOAny, promise: EventLoopPromise<Void>?) {
        guard let channel: InProcessChannel = self.channel, let peer: InProcessChannelCore = self.peer,
            peer.channel != nil
        else {
            promise?.fail(ChannelError.ioOnClosedChannel)
            return
        }
        guard !self.isOutputClosed else {
            promise?.fail(ChannelError.outputClosed)
            return
        }
        peer.inbox.writeImmutableBuffer(self.unwrapData(data, as: ByteBuffer.self))
        if let promise { self.unflushedPromises.append(promise) }
        if self.unreadBytes > self.waterMark.high { self.setWritable(false, channel) }
    }

    func flush0() {
        guard !self.isOutputClosed, let peer: InProcessChannelCore = self.peer, peer.channel != nil else { return }
        peer.flushedBytes = peer.inbox.readableBytes
        peer.scheduleDelivery()
        guard !self.unflushedPromises.isEmpty else { return }
        self.flushedPromises += exchange(&self.unflushedPromises, with: [])
        if self.unreadBytes <= self.waterMark.high { self.completeFlushedWrites() }
    }

    private func completeFlushedWrites() {
        for promise in exchange(&self.flushedPromises, with: []) { promise.succeed() }
    }

    private func onPeerRead() {
        self.completeFlushedWrites()
        guard let channel: InProcessChannel = self.channel, self.unreadBytes < self.waterMark.low else { return }
        self.setWritable(true, channel)
    }

    private func setWritable(_ isWritable: Bool, _ channel: InProcessChannel) {
        guard channel.isWritable != isWritable else { return }
        channel.writableFlag.store(isWritable, ordering: .relaxed)
        channel.pipeline.syncOperations.fireChannelWritabilityChanged()
    }

    // MARK: Reading

    func read0() {
        self.isReadPending = true
        self.scheduleDelivery()
    }

    /// Requests a read if `autoRead` is on. The request goes through the pipeline, where a handler may delay it.
    private func readIfAutomatic() {
        guard self.isAutoRead, !self.isReadPending, let channel: InProcessChannel = self.channel, channel.isActive
        else { return }
        channel.pipeline.read()
    }

    private var hasDelivery: Bool {
        guard let channel: InProcessChannel = self.channel else { return false }
        return self.hasInputEnded || (channel.isActive && self.isReadPending && self.flushedBytes > 0)
    }

    private func scheduleDelivery() {
        guard !self.isDeliveryScheduled, self.hasDelivery else { return }
        self.isDeliveryScheduled = true
        self.eventLoop.assumeIsolated().execute { self.deliver() }
    }

    private func deliver() {
        self.isDeliveryScheduled = false
        guard self.hasDelivery, let channel: InProcessChannel = self.channel else { return }
        // The peer may write more and close during the read. That schedules another delivery.
        let isLast: Bool = self.hasInputEnded
        if channel.isActive, self.flushedBytes > 0 {
            self.isReadPending = false
            let buffer: ByteBuffer = self.takeFlushedBytes()
            channel.pipeline.syncOperations.fireChannelRead(NIOAny(buffer))
            if channel.isActive { channel.pipeline.syncOperations.fireChannelReadComplete() }
            if channel.isActive, buffer.capacity <= Self.reusedBytesMax { self.spare = buffer }
            self.peer?.onPeerRead()
        }
        if isLast { self.close0(error: ChannelError.eof, mode: .all, promise: nil) } else { self.readIfAutomatic() }
    }

    private func takeFlushedBytes() -> ByteBuffer {
        var buffer: ByteBuffer = exchange(&self.spare, with: ByteBuffer())
        buffer.clear()
        swap(&buffer, &self.inbox)
        if self.flushedBytes < buffer.readableBytes {
            self.inbox.writeBytes(buffer.readableBytesView.dropFirst(self.flushedBytes))
            buffer.moveWriterIndex(to: self.flushedBytes)
        }
        self.flushedBytes = 0
        return buffer
    }

    // MARK: Closing

    func close0(error: any Error, mode: CloseMode, promise: EventLoopPromise<Void>?) {
        guard let channel: InProcessChannel = self.channel else {
            promise?.fail(ChannelError.alreadyClosed)
            return
        }
        switch mode {
        case .input:
            promise?.fail(ChannelError.operationUnsupported)
        case .output where self.isOutputClosed:
            promise?.fail(ChannelError.outputClosed)
        case .output:
            self.closeOutput(error: error)
            promise?.succeed()
        case .all:
            let wasActive: Bool = channel.activeFlag.exchange(false, ordering: .relaxed)
            self.channel = nil
            self.closeOutput(error: error)
            self.peer = nil
            self.inbox = ByteBuffer()
            self.spare = ByteBuffer()
            for write in exchange(&self.flushedPromises, with: []) { write.fail(error) }
            promise?.succeed()
            if wasActive {
                channel.pipeline.syncOperations.fireChannelInactive()
                channel.pipeline.syncOperations.fireChannelUnregistered()
            }
            // Handlers further up the stack may still use their contexts.
            self.eventLoop.assumeIsolated().execute {
                self.removeHandlers(pipeline: channel.pipeline)
                self.closePromise.succeed()
            }
        }
    }

    private func closeOutput(error: any Error) {
        self.isOutputClosed = true
        self.peer?.hasInputEnded = true
        self.peer?.scheduleDelivery()
        for write in exchange(&self.unflushedPromises, with: []) { write.fail(error) }
    }

    // MARK: Socket operations that do not apply

    func localAddress0() throws -> SocketAddress { throw ChannelError.operationUnsupported }
    func remoteAddress0() throws -> SocketAddress { throw ChannelError.operationUnsupported }
    func register0(promise: EventLoopPromise<Void>?) { promise?.succeed() }
    func registerAlreadyConfigured0(promise: EventLoopPromise<Void>?) { promise?.succeed() }
    func bind0(to: SocketAddress, promise: EventLoopPromise<Void>?) { self.refuse(promise) }
    func connect0(to: SocketAddress, promise: EventLoopPromise<Void>?) { self.refuse(promise) }
    func triggerUserOutboundEvent0(_ event: Any, promise: EventLoopPromise<Void>?) { self.refuse(promise) }
    func channelRead0(_ data: NIOAny) {}
    func errorCaught0(error: any Error) {}

    private func refuse(_ promise: EventLoopPromise<Void>?) { promise?.fail(ChannelError.operationUnsupported) }
}

extension InProcessChannelCore: NIOSynchronousChannelOptions {
    func setOption<Option: ChannelOption>(_ option: Option, value: Option.Value) throws {
        guard self.channel != nil else { throw ChannelError.ioOnClosedChannel }
        if Option.self == ChannelOptions.Types.AutoReadOption.self, let isOn: Bool = value as? Bool {
            guard isOn != self.isAutoRead else { return }
            self.isAutoRead = isOn
            if isOn { self.readIfAutomatic() } else { self.isReadPending = false }
        } else if let waterMark = value as? ChannelOptions.Types.WriteBufferWaterMark {
            self.waterMark = waterMark
        } else {
            throw ChannelError.operationUnsupported
        }
    }

    func getOption<Option: ChannelOption>(_ option: Option) throws -> Option.Value {
        guard self.channel != nil else { throw ChannelError.ioOnClosedChannel }
        let value: Option.Value? =
            switch option {
            case is ChannelOptions.Types.AutoReadOption: self.isAutoRead as? Option.Value
            case is ChannelOptions.Types.WriteBufferWaterMarkOption: self.waterMark as? Option.Value
            case is ChannelOptions.Types.BufferedWritableBytesOption: self.unreadBytes as? Option.Value
            default: nil
            }
        guard let value else { throw ChannelError.operationUnsupported }
        return value
    }
}

@available(*, unavailable)
extension InProcessChannelCore: Sendable {}
