import NIOCore

/// Limits the rate at which a listener accepts connections. Excess connections wait in the system's backlog.
final class ConnectPacer: ChannelDuplexHandler {
    /// The accepted channel, which is passed on unchanged.
    typealias InboundIn = any Channel
    typealias OutboundIn = Never

    private let shard: Shard
    private let currentRate: () -> BrokerConfiguration.Rate?
    private var rate: BrokerConfiguration.Rate?
    private var bucket: TokenBucket?
    private var isHolding = false

    /// - Parameter shard: the shard on whose event loop the listener runs.
    /// - Parameter rate: returns the limit in force; nil for none.
    init(shard: Shard, rate: @escaping () -> BrokerConfiguration.Rate?) {
        self.shard = shard
        self.currentRate = rate
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        self.bucket?.spend(1, now: context.eventLoop.now)
        context.fireChannelRead(data)
    }

    func read(context: ChannelHandlerContext) {
        guard !self.isHolding else { return }
        let rate: BrokerConfiguration.Rate? = self.currentRate()
        if rate != self.rate {
            (self.rate, self.bucket) = (rate, rate.map { TokenBucket($0, now: context.eventLoop.now) })
        }
        let delay = self.bucket?.delay(now: context.eventLoop.now) ?? .zero
        guard delay > .zero else {
            context.read()
            return
        }
        self.isHolding = true
        self.shard.beginTick()
        self.shard.note(.connectRate)
        let bound = NIOLoopBound((handler: self, context: context), eventLoop: context.eventLoop)
        context.eventLoop.scheduleTask(in: delay) {
            bound.value.handler.isHolding = false
            bound.value.context.read()
        }
    }
}

@available(*, unavailable)
extension ConnectPacer: Sendable {}
