import NIOCore
import Support

/// Adds the IP bytes of a socket, in both directions, to a bridge's counters. It uses the kernel's statistics, which
/// include handshakes, acknowledgements and retransmissions, and which are lost when the socket closes.
///
/// It must precede TLS in the pipeline. Owned by the bridge's event loop.
final class WireMeter: ChannelDuplexHandler {
    typealias InboundIn = NIOAny
    typealias OutboundIn = NIOAny

    /// The statistics are read this long after any traffic, which spares a busy connection the system calls.
    private static let delay: TimeAmount = .seconds(1)
    /// The packets that end a connection come after the last reading.
    private static let closingPackets: Int = 3

    private let counters: BridgeCounters
    private var context: ChannelHandlerContext?
    private var counted: TCPStatus?
    private var timer: Scheduled<Void>?
    private var hasRead: Bool = false

    init(_ counters: BridgeCounters) {
        self.counters = counters
    }

    func handlerAdded(context: ChannelHandlerContext) { self.context = context }

    func handlerRemoved(context: ChannelHandlerContext) {
        self.context = nil
        self.timer.take()?.cancel()
        self.counters.addWireBytes(Self.closingPackets * (self.counted?.headerBytes ?? 0))
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        self.hasRead = true
        context.fireChannelRead(data)
    }

    /// Without a preceding read, this event means that the input has ended, and that the socket is about to close.
    func channelReadComplete(context: ChannelHandlerContext) {
        if exchange(&self.hasRead, with: false) { self.measureLater(context) } else { self.measure() }
        context.fireChannelReadComplete()
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        self.measure()
        context.fireErrorCaught(error)
    }

    func flush(context: ChannelHandlerContext) {
        self.measureLater(context)
        context.flush()
    }

    func close(context: ChannelHandlerContext, mode: CloseMode, promise: EventLoopPromise<Void>?) {
        self.measure()
        context.close(mode: mode, promise: promise)
    }

    private func measureLater(_ context: ChannelHandlerContext) {
        guard self.timer == nil else { return }
        self.timer = context.eventLoop.assumeIsolated().scheduleTask(in: Self.delay) {
            self.timer = nil
            self.measure()
        }
    }

    private func measure() {
        guard let channel = self.context?.channel, let status = TCPStatus(of: channel) else { return }
        let before: TCPStatus? = exchange(&self.counted, with: status)
        let bytes: UInt64 = status.transferredBytes &- (before?.transferredBytes ?? 0)
        let packets: UInt32 = status.packets &- (before?.packets ?? 0)
        self.counters.addWireBytes(Int(clamping: bytes) &+ Int(packets) * status.headerBytes)
    }
}

@available(*, unavailable)
extension WireMeter: Sendable {}
