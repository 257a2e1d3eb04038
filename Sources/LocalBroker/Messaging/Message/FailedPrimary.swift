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
    /// A client can have 65,535 messages in flight, and each of its packets is looked up here.
    private var messagesByID: [UInt16: Message]

    init(node: UInt64, batch: UInt64, messages: [Message]) {
        self.node = node
        self.batch = batch
        self.messagesByID = Dictionary(messages.lazy.map { ($0.packetID, $0) }) { first, _ in first }
    }

    /// The messages in the order of their packet identifiers.
    var messages: [Message] { self.messagesByID.values.sorted { $0.packetID < $1.packetID } }

    /// Whether a replicated message serves as the receipt for the packet identifier.
    func hasReceipt(_ packetID: UInt16) -> Bool {
        self.messagesByID[packetID].map { $0.isReplicated && !$0.isRetransmitted } ?? false
    }

    mutating func removeReceipt(_ packetID: UInt16) {
        if self.hasReceipt(packetID) { self.messagesByID[packetID] = nil }
    }

    /// Whether a session from the failed node's replica already has this retransmitted message.
    func hasReplicated(_ message: MessageView) -> Bool {
        MessageOrigin(message.origin)?.earlier.map { $0.node == self.node && $0.isReplicated } ?? false
    }

    /// Records a retransmission, and describes the original message that the failed node may have received. Returns nil
    /// if that node cannot have received it.
    mutating func retransmittedMessage(_ packetID: UInt16) -> MessageOrigin.Earlier? {
        if let message = self.messagesByID[packetID] {
            guard !message.isRetransmitted else { return nil }
            self.messagesByID[packetID]?.isRetransmitted = true
            return MessageOrigin.Earlier(node: self.node, batch: message.batch, isReplicated: message.isReplicated)
        }
        guard self.batch != .max else { return nil }
        self.messagesByID[packetID] = Message(packetID: packetID, batch: self.batch, isRetransmitted: true)
        return MessageOrigin.Earlier(node: self.node, batch: self.batch, isReplicated: false)
    }

    /// Records that the client has retransmitted all of its unacknowledged messages.
    mutating func endRepetition() {
        self.batch = .max
        self.messagesByID = [:]
    }
}
