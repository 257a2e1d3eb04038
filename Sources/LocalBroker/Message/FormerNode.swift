/// The node that a session was at when that died, and what tells its client's messages from others if they come again.
struct FormerNode: Hashable, Sendable {
    struct Message: Hashable, Sendable {
        var packetID: UInt16
        /// As `MessageOrigin.Earlier.batch`.
        var batch: UInt64
        /// The copy has the message.
        var isCopied = false
        /// It has come again. So the client may use the identifier for another one.
        var isAnswered = false
    }

    /// Its boot epoch.
    var node: UInt64
    /// For messages that are not listed; `.max` if no other ones can come again.
    var batch: UInt64
    var messages: [Message]

    /// Whether a session from the dead node's copy has a message that was sent again.
    func hasCopied(_ message: MessageView) -> Bool {
        MessageOrigin(message.origin)?.earlier.map { $0.node == self.node && $0.isCopied } ?? false
    }

    /// The client sends a message again that the node may have had; nil if that cannot be.
    mutating func messageSentAgain(_ packetID: UInt16) -> MessageOrigin.Earlier? {
        if let index = self.messages.firstIndex(where: { $0.packetID == packetID }) {
            let message = self.messages[index]
            guard !message.isAnswered else { return nil }
            self.messages[index].isAnswered = true
            return MessageOrigin.Earlier(node: self.node, batch: message.batch, isCopied: message.isCopied)
        }
        guard self.batch != .max else { return nil }
        self.messages.append(Message(packetID: packetID, batch: self.batch, isAnswered: true))
        return MessageOrigin.Earlier(node: self.node, batch: self.batch, isCopied: false)
    }

    /// The client has sent all again that was not answered.
    mutating func endRepetition() {
        self.batch = .max
        self.messages = []
    }
}
