import NIOCore
import Synchronization

/// Counts a client's recently dropped messages by cause. They are reported once a second, because a single message may
/// be dropped for many clients.
struct RecentDrops {
    private var counts: [(cause: DroppedMessages.Cause, count: Int)] = []
    /// The discarded QoS 1 and 2 messages that have been counted, but not yet attributed to the client.
    var discarded: [DiscardReason: Int] = [:]

    mutating func add(_ count: Int, _ cause: DroppedMessages.Cause) {
        if let index = self.counts.firstIndex(where: { $0.cause == cause }) {
            self.counts[index].count += count
        } else {
            self.counts.append((cause, count))
        }
    }

    func messages(for clientID: String) -> [DroppedMessages] {
        self.counts.map { DroppedMessages(clientID: clientID, count: $0.count, cause: $0.cause) }
    }
}
