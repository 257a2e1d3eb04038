/// The failed primary of a session, and the data that identifies its client's retransmitted QoS 2 messages.
struct FailedPrimary: Hashable, Sendable {
    struct Message: Hashable, Sendable {
        var packetID: UInt16
        /// See `MessageOrigin.Earlier.batch`.
        var batch: UInt64
        /// The replica has the message.
        var isReplicated = false
        /// The client has retransmitted the message, so any later use of the packet identifier is for a new message.
        var isRetransmitted = false
    }

    /// The boot epoch of the failed node.
    var node: UInt64
    /// The batch for packet identifiers that are not in `messages`; `.max` if no such identifier can be retransmitted.
    var batch: UInt64
    var messages: [Message]

    /// Whether a session from the failed node's replica already has this retransmitted message.
    func hasReplicated(_ message: MessageView) -> Bool {
        MessageOrigin(message.origin)?.earlier.map { $0.node == self.node && $0.isReplicated } ?? false
    }

    /// Records a retransmission, and describes the original message that the failed node may have received. Returns nil
    /// if that node cannot have received it.
    mutating func retransmittedMessage(_ packetID: UInt16) -> MessageOrigin.Earlier? {
        if let index = self.messages.firstIndex(where: { $0.packetID == packetID }) {
            let message = self.messages[index]
            guard !message.isRetransmitted else { return nil }
            self.messages[index].isRetransmitted = true
            return MessageOrigin.Earlier(node: self.node, batch: message.batch, isReplicated: message.isReplicated)
        }
        guard self.batch != .max else { return nil }
        self.messages.append(Message(packetID: packetID, batch: self.batch, isRetransmitted: true))
        return MessageOrigin.Earlier(node: self.node, batch: self.batch, isReplicated: false)
    }

    /// Records that the client has retransmitted all of its unacknowledged messages.
    mutating func endRepetition() {
        self.batch = .max
        self.messages = []
    }
}
