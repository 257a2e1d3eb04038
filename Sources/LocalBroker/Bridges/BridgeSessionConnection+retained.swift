import NIOCore
import Protocol

/// Keeps the retained messages of the two brokers equal.
extension BridgeSessionConnection {
    /// Whether the remote broker's retained messages can be compared with the local ones topic by topic.
    package var canCompareRetained: Bool { self.queue?.hasAllChangesInMemory ?? false }

    /// Sends the retained messages of existing subscriptions again. Messages that cannot be queued wait until the
    /// bridge is forwarding.
    package func resendRetained(filters: [String]) {
        guard let queue else { return }
        self.shard.beginTick()
        for filter in filters { queue.restartRetained(Array(filter.utf8)) }
        self.connection.pump()
    }

    /// Starts comparing the remote broker's retained messages with the local ones, because the bridge is subscribing
    /// there. The bridge uses a topic alias to mark the retained messages that it then receives.
    package func expectRemoteRetained() {
        guard let queue else { return }
        queue.bridge.remoteRetained = RemoteRetained(queue)
    }

    /// Sends the imported retained messages that were withheld. The remote broker's retained messages have arrived, so
    /// an imported value can no longer overwrite a newer remote value.
    package func releaseImportedRetained() {
        guard let queue else { return }
        self.shard.beginTick()
        queue.bridge.hasReadRemote = true
        MissedRetained(queue: queue).resendImported()
    }

    /// Whether the messages since `expectRemoteRetained` show that the remote broker still has the retained messages
    /// that it was sent before.
    package var hasRemoteKeptRetained: Bool { self.queue?.bridge.remoteRetained?.hasLocalTopics ?? false }

    /// Records that the remote broker has received the oldest `count` retained messages that were sent at QoS 0.
    package func confirmRetained(count: Int) {
        guard let bridge: BridgeSession = self.queue?.bridge else { return }
        bridge.unconfirmed.removeFirst(min(count, bridge.unconfirmed.count))
    }

    /// Records the unconfirmed QoS 0 retained messages as missed, because they may have been lost with the connection.
    func abandonUnconfirmed() {
        guard let queue else { return }
        queue.bridge.hasReadRemote = false
        for change in exchange(&queue.bridge.unconfirmed, with: []) { MissedRetained(queue: queue).add(change) }
    }
}

extension Connection {
    /// Whether the remote broker may have accepted a later value of the topic after it refused `message`.
    func hasForwardedNewer(of message: MessageView) -> Bool {
        self.session.flatMap { BridgeQueue($0, shard: self.shard) }?.isSuperseded(message) ?? false
    }

    /// Acknowledges a remote broker's retained message without publishing it, unless `RemoteRetained` admits it.
    ///
    /// - Returns: whether to publish the message.
    func admitRemoteRetained(_ message: MessageView, _ packet: PublishedPacket, _ session: Session) -> Bool {
        guard let queue = BridgeQueue(session, shard: self.shard), var comparison = queue.bridge.remoteRetained.take()
        else { return true }
        let isAdmitted: Bool = comparison.admits(message, to: queue)
        queue.bridge.remoteRetained = comparison
        guard !isAdmitted else { return true }
        if packet.qos == .exactlyOnce {
            _ = PublisherReceipts(shard: self.shard, session: session).onPublish(message, packet)
        }
        self.drop(packet, session)
        return false
    }
}
