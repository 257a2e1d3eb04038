extension MessageID {
    /// Identifies one delivery to a session, which may receive a message both directly and through share groups.
    ///
    /// A message without an identity is described by its content and packet identifier. Different messages can be equal
    /// in both, so the result is reliable only for comparing a session with its replica.
    init(of message: MessageView, _ entry: SessionQueue.Entry, shares: ShareNumbers) {
        self = message.id
        if self.isWill {
            // The other side of a network partition may have presumed a will that the client's own node also publishes.
            if self.isPresumed { self = self.proven }
            // All wills share one stream, because a stream for each client would make the ledger too large.
            self = MessageID(stream: UInt64.max - 1, sequence: (self.stream &* 0x9E37_79B9_7F4A_7C15) ^ self.sequence)
        }
        if !self.isPresent {
            let content: UInt64 = StableHash.hash(message.topic) &* 31 &+ StableHash.hash(message.payload)
            self = MessageID(stream: .max, sequence: content &+ UInt64(entry.packetID))
        }
        guard entry.share != 0, let filter = shares.filter(entry.share) else { return }
        self.stream ^= filter.withUnsafeBytes { StableHash.hash($0) }
    }
}
