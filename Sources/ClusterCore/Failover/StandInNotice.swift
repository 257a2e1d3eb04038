/// Says where a stand-in is: a broker with the sessions of a dead node, in the process of the node that had a copy of them.
package struct StandInNotice: Hashable, Sendable {
    /// The dead node.
    package var owner: NodeID
    /// The stand-in itself. To its peers it is one more node.
    package var node: NodeID
    /// Where it accepts links, at the address of its host.
    package var port: UInt16
    /// The last batch that the copy had, by the owner's numbers.
    package var batch: UInt64
    /// The replica may lack acknowledged changes, because its host has restarted or it was out of sync.
    package var isOld: Bool
    /// The owner's process is proven dead, and not merely silent.
    package var isOwnerDead: Bool

    package init(owner: NodeID, node: NodeID, port: UInt16, batch: UInt64, isOld: Bool = false, isOwnerDead: Bool) {
        self.owner = owner
        self.node = node
        self.port = port
        self.batch = batch
        self.isOld = isOld
        self.isOwnerDead = isOwnerDead
    }

    /// What the owner is told when it is back.
    package var successor: LinkHello.Successor {
        LinkHello.Successor(epoch: self.owner.epoch, batch: self.batch, isOld: self.isOld)
    }
}

/// A stand-in as another node knows it.
package struct KnownStandIn {
    package let notice: StandInNotice
    /// The member in whose process it is.
    package let host: String
    /// It has ended.
    package var isOver = false
    /// Another one of the same owner, which counts if this one ends before it is done.
    package var rival: (notice: StandInNotice, host: String)?

    package init(
        notice: StandInNotice,
        host: String,
        isOver: Bool = false,
        rival: (notice: StandInNotice, host: String)? = nil
    ) {
        self.notice = notice
        self.host = host
        self.isOver = isOver
        self.rival = rival
    }
}
