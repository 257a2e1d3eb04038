/// A will is identified by its connection, so it has the same identity at every node that publishes it.
extension MessageID {
    /// Creates the identity of a connection's will. The stream numbers of ordinary messages go up to about 2^62, far
    /// below those of wills.
    init(willOf connection: AcceptedConnection) {
        self.init(stream: 0x6000_0000_0000_0000 | connection.client, sequence: connection.epoch)
    }

    @inline(__always)
    var isWill: Bool { self.stream >> 61 == 3 }

    /// The connection that a will belongs to.
    var connection: AcceptedConnection { AcceptedConnection(client: self.stream, epoch: self.sequence) }

    @inline(__always)
    var isPresumed: Bool { self.stream >> 60 == 7 }

    /// The identity that a presumed will had before `markPresumed`.
    var proven: MessageID { MessageID(stream: self.stream & ~0x1000_0000_0000_0000, sequence: self.sequence &- 1) }

    /// The identity that is used to check whether a later connection supersedes a queued will. Another node may have
    /// published the same will as presumed (see `markPresumed`), with the next epoch. That epoch must not count as a
    /// later connection, because a merge keeps only one of the two wills, which must then be delivered.
    var asQueued: MessageID { MessageID(stream: self.stream, sequence: self.sequence &+ (self.isPresumed ? 0 : 1)) }

    /// The identity that a presumed will gets when its connection turns out to be open.
    var renewed: MessageID { MessageID(stream: self.proven.stream, sequence: self.sequence &+ 1) }

    /// Marks a will that is published without proof that its connection has ended.
    ///
    /// The will takes the next connection epoch, which is never given to a connection. Nodes announce that epoch as
    /// they announce a connection, so the client's node learns of the will. If the client's connection is still open,
    /// it takes the epoch after the will's, and so supersedes the will.
    mutating func markPresumed() {
        guard self.isWill, !self.isPresumed else { return }
        self.stream |= 0x1000_0000_0000_0000
        self.sequence &+= 1
    }
}
