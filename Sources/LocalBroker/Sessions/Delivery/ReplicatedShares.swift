import NIOCore
import Protocol

/// The state that a promoted replica needs to give each message of a share group to only one member.
struct ReplicatedShares {
    /// The groups that have members in the replica.
    private var groups: Set<FilterKey> = []
    /// For each member of the `groups`, the number of its last message in the replica.
    private var lastMessages: [ClientID: UInt64] = [:]
    /// QoS 2 messages for groups without a member in the replica, each preceded by its length; nil once they are
    /// released. These messages were meant for members without persistent sessions. They wait until the other nodes'
    /// routes show where there are members, and until the primary is known to be dead, because a running primary gets
    /// them too. Their size is bounded by the backlogs that other nodes keep for the primary.
    private var withheld: ByteBuffer? = ByteBuffer()

    mutating func add(_ state: SessionState, of clientID: ClientID) {
        guard !state.shares.isEmpty else { return }
        self.groups.formUnion(state.subscriptions.keys.filter(\.isShared))
        self.lastMessages[clientID] = state.queue.lastMessage
    }

    /// The number of the client's last message in the replica; 0 if it is not a member of any group there.
    func lastMessage(of clientID: ClientID) -> UInt64 { self.lastMessages[clientID] ?? 0 }

    /// Keeps a message for a group that has no member here, until `release`. [MQTT-4.8.2-5]
    ///
    /// - Returns: false if the message is not withheld, and must go to a member at another node.
    mutating func withhold(_ message: MessageView, for filter: [UInt8], key: UInt32) -> Bool {
        guard message.qos == .exactlyOnce, !self.groups.contains(FilterKey(filter)), var records = self.withheld.take()
        else { return false }
        NamedGroups.append(message, forGroup: filter, key: key, to: &records)
        self.withheld = records
        return true
    }

    /// Returns the withheld messages. Call it when the primary counts as dead and the other nodes' members are known.
    mutating func release() -> ByteBuffer? { self.withheld.take() }
}
