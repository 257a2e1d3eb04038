import NIOCore

/// Waits until every message that has been routed on this node has reached its sessions and peer outlets.
enum ShardDrain {
    /// Calls `body` on the event loop of `shard`, possibly before returning.
    static func run(from shard: Shard, _ body: @escaping () -> Void) {
        if shard.shared.shardCount == 1, shard.delivery.fanOuts.isEmpty { return body() }
        // The first round posts every `CrossShardBuffer`, so the second round follows their messages in every mailbox.
        Self.visitAll(from: shard) { Self.visitAll(from: shard, body) }
    }

    private static func visitAll(from shard: Shard, _ body: @escaping () -> Void) {
        var remaining: Int = shard.shared.shardCount
        let onReply: () -> Void = {
            remaining -= 1
            if remaining == 0 { body() }
        }
        let bound: NIOLoopBound<() -> Void> = NIOLoopBound(onReply, eventLoop: shard.eventLoop)
        let home: ShardMailbox = shard.shared.mailboxes[shard.index]
        for mailbox in shard.shared.mailboxes {
            mailbox.post(
                .command { other in
                    other.delivery.postCrossShardBuffers()
                    other.delivery.afterFanOuts { home.post(.command { _ in bound.value() }) }
                }
            )
        }
    }
}
