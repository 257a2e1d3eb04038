import NIOCore
import Synchronization

/// Decides when the link shard, which runs the cluster links, is skipped in the rotation of new connections.
///
/// In a cluster, the link shard also handles the links' sockets and encryption, sequencing and session migration. It
/// therefore gets a third as many clients as each other shard. With fewer than `shardsMin` shards, it is never skipped,
/// because that would overload the other shards.
struct ShardBalance {
    static let shardsMin: Int = 4
    private static let roundsPerTurn: Int = 3

    private var round: Int = 0

    /// Call when the last shard has received a connection.
    mutating func skipsLinkShard(hasPeers: Bool) -> Bool {
        guard hasPeers else { return false }
        self.round = (self.round + 1) % Self.roundsPerTurn
        return self.round != 0
    }
}

/// Applies `ShardBalance` to a listener. NIO assigns connections to loops in rotation, so a loop is skipped by
/// advancing the rotation. Owned by the listener's event loop.
final class ShardBalancer: ChannelInboundHandler {
    typealias InboundIn = any Channel

    private let group: any EventLoopGroup
    private let lastLoop: any EventLoop
    private let shared: BrokerShared
    private var balance: ShardBalance = ShardBalance()

    /// Nil if there are too few shards.
    init?(group: any EventLoopGroup, shared: BrokerShared) {
        guard shared.shardCount >= ShardBalance.shardsMin, let last = Array(group.makeIterator()).last else {
            return nil
        }
        self.group = group
        self.lastLoop = last
        self.shared = shared
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        if Self.unwrapInboundIn(data).eventLoop === self.lastLoop,
            self.balance.skipsLinkShard(hasPeers: self.shared.peerCount.load(ordering: .relaxed) > 0)
        {
            _ = self.group.next()
        }
        context.fireChannelRead(data)
    }
}

@available(*, unavailable)
extension ShardBalancer: Sendable {}
