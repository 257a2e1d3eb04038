package import NIOCore
import Synchronization

/// One end of a byte stream between two pipelines on the same event loop. It replaces a socket pair, without system
/// calls.
///
/// - Flushed bytes reach the peer in a later task of the loop, never during the flush. Flushes that precede that task
///   are combined into one read.
/// - The channel is unwritable while the bytes that the peer has not read exceed `writeBufferWaterMark`.
/// - After a close, including `.output`, the peer reads all flushed bytes even if `autoRead` is off, and then closes.
///
/// Both ends stay in memory until one is closed. Close an end before shutting down the event loop.
package final class InProcessChannel: Channel, Sendable {
    package let eventLoop: any EventLoop
    package let closeFuture: EventLoopFuture<Void>
    package let allocator: ByteBufferAllocator = ByteBufferAllocator()

    /// `activeFlag` and `writableFlag` are atomic because `Channel` allows any thread to read them.
    let activeFlag: Atomic<Bool> = Atomic(false)
    let writableFlag: Atomic<Bool> = Atomic(true)

    private let core: NIOLoopBound<InProcessChannelCore>
    /// Safe to share: only the initializer assigns it. It cannot be a constant because a pipeline needs its channel.
    nonisolated(unsafe) private var storedPipeline: ChannelPipeline?

    /// Creates two connected, inactive ends. Call it on `eventLoop`, add the handlers, and then activate each end.
    package static func pair(on eventLoop: any EventLoop) -> (InProcessChannel, InProcessChannel) {
        let first: InProcessChannel = InProcessChannel(on: eventLoop)
        let second: InProcessChannel = InProcessChannel(on: eventLoop)
        first.core.value.attach(to: first, peer: second.core.value)
        second.core.value.attach(to: second, peer: first.core.value)
        return (first, second)
    }

    private init(on eventLoop: any EventLoop) {
        let core: InProcessChannelCore = InProcessChannelCore(on: eventLoop)
        self.eventLoop = eventLoop
        self.closeFuture = core.closePromise.futureResult
        self.core = NIOLoopBound(core, eventLoop: eventLoop)
        self.storedPipeline = ChannelPipeline(channel: self)
    }

    /// Fires `channelActive` on this end and starts reading. Call it on the event loop. Repeated calls do nothing.
    package func activate() { self.core.value.activate() }

    package var pipeline: ChannelPipeline {
        guard let pipeline: ChannelPipeline = self.storedPipeline else {
            preconditionFailure("the initializer creates the pipeline")
        }
        return pipeline
    }

    package var localAddress: SocketAddress? { nil }
    package var remoteAddress: SocketAddress? { nil }
    package var parent: (any Channel)? { nil }
    package var isActive: Bool { self.activeFlag.load(ordering: .relaxed) }
    package var isWritable: Bool { self.writableFlag.load(ordering: .relaxed) }
    package var _channelCore: any ChannelCore { self.core.value }
    package var syncOptions: (any NIOSynchronousChannelOptions)? { self.core.value }

    package func setOption<Option: ChannelOption>(_ option: Option, value: Option.Value) -> EventLoopFuture<Void> {
        self.onLoop { try self.core.value.setOption(option, value: value) }
    }

    package func getOption<Option: ChannelOption>(_ option: Option) -> EventLoopFuture<Option.Value> {
        self.onLoop { try self.core.value.getOption(option) }
    }

    private func onLoop<Value: Sendable>(_ body: @escaping @Sendable () throws -> Value) -> EventLoopFuture<Value> {
        guard self.eventLoop.inEventLoop else { return self.eventLoop.submit(body) }
        return self.eventLoop.makeCompletedFuture(withResultOf: body)
    }
}
