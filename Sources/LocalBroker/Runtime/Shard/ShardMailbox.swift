import NIOConcurrencyHelpers
import NIOCore

/// An item in a shard's mailbox.
enum ShardMessage: Sendable {
    /// Messages with their receivers, as shard `from` wrote them in its `CrossShardBuffer`.
    case deliveries(ByteBuffer, from: Int, StorageTie?, forPeers: [PeerRecords])
    /// Work to carry out on the receiving shard's loop.
    case command(@Sendable (Shard) -> Void)
}

/// The only way to reach a shard from another thread. Messages are handled in order.
///
/// The loop is woken once for all messages that are posted before it drains the mailbox. Shards post once per tick and
/// target, not per message, so the cost of the lock is negligible.
final class ShardMailbox: Sendable {
    private struct State {
        var messages: [ShardMessage] = []
        var isArmed = false
        var drain: (@Sendable () -> Void)?
    }

    private let state = NIOLockedValueBox(State())
    private let eventLoop: any EventLoop

    init(eventLoop: any EventLoop) {
        self.eventLoop = eventLoop
    }

    /// Sets the closure that runs on the loop after a message was posted. It must call `takeAll`.
    func open(_ drain: @escaping @Sendable () -> Void) {
        let mustWake = self.state.withLockedValue { state in
            state.drain = drain
            return state.isArmed
        }
        if mustWake { self.eventLoop.execute(drain) }
    }

    /// Releases the shard, and discards the messages that it has not taken.
    func close() {
        _ = self.state.withLockedValue { exchange(&$0, with: State()) }
    }

    func post(_ message: ShardMessage) {
        let drain = self.state.withLockedValue { state in
            state.messages.append(message)
            defer { state.isArmed = true }
            return state.isArmed ? nil : state.drain
        }
        if let drain { self.eventLoop.execute(drain) }
    }

    /// Takes everything that was posted since the last call.
    func takeAll(into messages: inout [ShardMessage]) {
        self.state.withLockedValue { state in
            swap(&state.messages, &messages)
            state.isArmed = false
        }
    }
}
