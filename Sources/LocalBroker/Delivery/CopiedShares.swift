import NIOCore
import Protocol

/// What a stand-in needs to give each message of a share group to one member.
struct CopiedShares {
    /// The groups that have members in the copy.
    private var groups: Set<FilterKey> = []
    /// The number of the last message that each of these members has in the copy.
    private var lastMessages: [ClientID: UInt64] = [:]
    /// QoS 2 messages for other groups, each preceded by its length; nil once they are released. They were meant for members whose
    /// sessions end with their connections, and wait here for two things: other nodes' tables, which say where there are members,
    /// and the owner's death, as a living owner gets them too. They are bounded by what other nodes keep for the owner.
    private var withheld: ByteBuffer? = ByteBuffer()

    mutating func add(_ state: SessionState, of clientID: ClientID) {
        guard !state.shares.isEmpty else { return }
        self.groups.formUnion(state.subscriptions.keys.filter(\.isShared))
        self.lastMessages[clientID] = state.log.lastMessage
    }

    /// 0 if the client is no member in the copy.
    func lastMessage(of clientID: ClientID) -> UInt64 { self.lastMessages[clientID] ?? 0 }

    /// Keeps a message for a group that has no member here, until `release`. [MQTT-4.8.2-5]
    ///
    /// - Returns: false if it is for a member at another node.
    mutating func withhold(_ message: MessageView, for filter: [UInt8], key: UInt32) -> Bool {
        guard message.qos == .exactlyOnce, !self.groups.contains(FilterKey(filter)), var records = self.withheld.take()
        else { return false }
        NamedGroups.append(message, forGroup: filter, key: key, to: &records)
        self.withheld = records
        return true
    }

    /// The owner counts as dead, and other nodes' members are known. Returns what was withheld.
    mutating func release() -> ByteBuffer? { self.withheld.take() }
}
