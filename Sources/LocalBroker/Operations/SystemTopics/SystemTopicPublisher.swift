import NIOCore
import Protocol

/// Publishes the broker's statistics under `$SYS` at every interval. Owned by shard 0's event loop.
///
/// The statistics are local to this node: they are kept in a separate retained store, which peers do not see, and sent
/// only to this node's clients. They use QoS 0, so that they do not fill the queues of offline clients.
final class SystemTopicPublisher {
    private let shard: Shard
    private var topics = SystemTopics()

    init(shard: Shard) {
        self.shard = shard
    }

    /// - Parameter others: additional values, with their names below `$SYS/broker`.
    func publish(_ status: BrokerStatus, _ others: [(name: String, value: String)]) {
        self.shard.beginTick()
        for message in self.topics.onStatus(status, others: others, now: self.shard.now) {
            Array(message.topic.utf8).withUnsafeBytes { topic in
                Array(message.payload.utf8).withUnsafeBytes { payload in
                    self.shard.publishStatus(topic: topic, payload: payload)
                }
            }
        }
    }
}

@available(*, unavailable)
extension SystemTopicPublisher: Sendable {}

extension Shard {
    fileprivate func publishStatus(topic: UnsafeRawBufferPointer, payload: UnsafeRawBufferPointer) {
        var message = MessageView(
            topic: topic,
            properties: UnsafeRawBufferPointer(start: nil, count: 0),
            payload: payload,
            qos: .atMostOnce,
            retain: true
        )
        self.storeOwn(&message, in: self.shared.systemRetained)
        self.delivery.publish(message, PublishContext(scope: .status))
    }
}

extension Broker {
    /// Retains the cluster's health for this node's clients, unless `$SYS` is turned off.
    package func publishHealth(_ payload: [UInt8]) async {
        guard self.shared.configuration.systemInterval > .zero else { return }
        let _: Void? = await self.query(0) { shard in
            shard.beginTick()
            // Every receiver copies the message before these closures return.
            Array("$SYS/cluster/health".utf8).withUnsafeBytes { topic in
                payload.withUnsafeBytes { shard.publishStatus(topic: topic, payload: $0) }
            }
        }
    }
}

extension BrokerShared {
    /// The retained messages that match a filter, a bounded number at a time. This node's own statistics are in a
    /// separate store, which only filters that begin with `$SYS/` can match. [MQTT-4.7.2-1]
    func retainedMessages(
        filter: [UInt8],
        from cursor: RetainedCursor,
        limit: Int,
        nowMilliseconds: UInt64
    ) -> RetainedChunk<RetainedCursor> {
        let chunk = self.retained.matches(filter: filter, from: cursor, limit: limit, nowMilliseconds: nowMilliseconds)
        guard SystemTopics.isPrefix(of: filter) else { return chunk }
        return chunk.joined(
            with: self.systemRetained.matches(
                filter: filter,
                from: cursor,
                limit: limit,
                nowMilliseconds: nowMilliseconds
            )
        )
    }
}
