import Logging

/// Finds the connected clients that have stopped acknowledging messages. They look healthy as long as they ping, while
/// their queues fill.
struct SilentSubscribers {
    static let reviewSeconds: Int = 30

    /// For each connection, its oldest unacknowledged message and in how many reviews that was the oldest.
    private var oldest: [UInt64: (packetID: UInt16, reviews: Int)] = [:]

    /// - Parameter unacknowledged: the packet identifier of each connection's oldest unacknowledged message.
    /// - Returns: the connections whose message has now been unacknowledged for two whole intervals.
    mutating func review(_ unacknowledged: [UInt64: UInt16]) -> [UInt64] {
        let earlier = exchange(&self.oldest, with: [:])
        for (id, packetID) in unacknowledged {
            self.oldest[id] = (packetID, 1 + (earlier[id].flatMap { $0.packetID == packetID ? $0.reviews : nil } ?? 0))
        }
        return self.oldest.filter { $0.value.reviews == 3 }.keys.sorted()
    }

    /// Reviews a shard's connections, and logs the silent ones.
    static func review(_ shard: Shard) {
        var unacknowledged: [UInt64: UInt16] = [:]
        for (id, connection) in shard.connections where !connection.isStalled {
            guard let session = connection.session, !session.isBridge, session.state.queue.inFlight > 0 else {
                continue
            }
            unacknowledged[id] = session.state.queue.entry(0).packetID
        }
        for id in shard.silentSubscribers.review(unacknowledged) {
            shard.connections[id]?.log(
                .warning,
                "client has not acknowledged a message for a minute; further messages wait once its window is full"
            )
        }
    }
}
