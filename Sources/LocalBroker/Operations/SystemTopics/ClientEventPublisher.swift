import NIOCore
import Protocol
import Support
import Synchronization

/// Publishes connect and disconnect events as ordinary QoS 1 messages, which reach subscribers on all nodes.
///
/// All events pass through the `LocalInbox` of shard 0, so they stay in order when a client reconnects to another
/// shard.
final class ClientEventPublisher: Sendable {
    /// Events are dropped while this many bytes are waiting in the inbox.
    static let backlogBytesMax: Int = 8 << 20

    /// Set before the broker accepts clients.
    let nodeName: Mutex<String> = Mutex("")
    /// Dropped events that have not been reported yet.
    private let missed: Atomic<Int> = Atomic(0)

    /// - Parameter ending: nil if the client has connected.
    func publish(for connection: Connection, ending: ConnectionEnding?) {
        let shard: Shard = connection.shard
        let event: String = ending == nil ? "connected" : "disconnected"
        var message: ClientEventMessage = self.message(event, clientID: connection.clientID, shard.shared)
        message.add("user", text: connection.clientAccess?.userName)
        message.add("address", text: connection.remoteAddress?.ipAddress)
        message.add("listener", text: connection.listener.configuration.name)
        message.add("protocol_version", json: "\(connection.version.rawValue)")
        if let ending { message.add(ending) }
        if Self.offer(message, bytesMax: Self.backlogBytesMax, shard.shared) { return }
        guard self.missed.add(1, ordering: .relaxed).oldValue == 0 else { return }
        shard.eventLoop.assumeIsolated().scheduleTask(in: .seconds(1)) {
            if !shard.isStopping { self.reportMissed(shard.shared) }
        }
    }

    /// Publishes the number of dropped events, if any. The report itself is exempt from the backlog limit.
    func reportMissed(_ shared: BrokerShared) {
        let count: Int = self.missed.exchange(0, ordering: .relaxed)
        guard count > 0 else { return }
        var message: ClientEventMessage = self.message("missed", clientID: nil, shared)
        message.add("count", json: "\(count)")
        _ = Self.offer(message, bytesMax: Int.max, shared)
    }

    private func message(_ event: String, clientID: String?, _ shared: BrokerShared) -> ClientEventMessage {
        let node: String = self.nodeName.withLock { $0 }
        return ClientEventMessage(event, clientID: clientID, node: node, milliseconds: shared.wallClock())
    }

    private static func offer(_ message: ClientEventMessage, bytesMax: Int, _ shared: BrokerShared) -> Bool {
        var records: ByteBuffer = ByteBuffer()
        // The view borrows both arrays only until the record has copied them.
        Array(message.topic.utf8).withUnsafeBytes { topic in
            Array(message.payload.utf8).withUnsafeBytes { payload in
                let view: MessageView = MessageView(
                    topic: topic,
                    properties: UnsafeRawBufferPointer(start: nil, count: 0),
                    payload: payload,
                    qos: .atLeastOnce,
                    retain: false
                )
                MessageRecord.appendWithLength(view, qos: .atLeastOnce, to: &records)
            }
        }
        let batch: LocalBatch = LocalBatch(publisher: ClientID(text: "$SYS"), records: records, receipt: nil)
        return shared.inboxes[0].offer(batch, bytesMax: bytesMax, shared.mailboxes[0])
    }
}
