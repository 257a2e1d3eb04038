/// Announces a promoted replica: a broker with the sessions of a failed node, in the process of its replica node.
package struct PromotionNotice: Hashable, Sendable {
    /// The failed primary.
    package var primary: NodeID
    /// The promoted replica, which its peers treat as another node.
    package var node: NodeID
    /// The promoted replica's link port, at the address of its host.
    package var port: UInt16
    /// The primary's number for the last batch in the replica.
    package var batch: UInt64
    /// The replica may lack acknowledged changes, because its host has restarted or it was out of sync.
    package var mayBeStale: Bool
    /// The primary's process is proven dead, and not merely unreachable.
    package var isPrimaryDead: Bool

    package init(
        primary: NodeID,
        node: NodeID,
        port: UInt16,
        batch: UInt64,
        mayBeStale: Bool = false,
        isPrimaryDead: Bool
    ) {
        self.primary = primary
        self.node = node
        self.port = port
        self.batch = batch
        self.mayBeStale = mayBeStale
        self.isPrimaryDead = isPrimaryDead
    }

    /// The failover record that the primary is sent when it returns.
    package var failoverRecord: LinkHello.FailoverRecord {
        LinkHello.FailoverRecord(epoch: self.primary.epoch, batch: self.batch, mayBeStale: self.mayBeStale)
    }
}

/// A node's record of a promoted replica.
package struct KnownPromotion {
    package let notice: PromotionNotice
    /// The member in whose process the promoted replica runs.
    package let host: String
    /// Whether the promoted replica has ended.
    package var isOver = false
    /// Another promoted replica of the same primary, which takes over if this one ends without completing the failover.
    package var standby: (notice: PromotionNotice, host: String)?

    package init(
        notice: PromotionNotice,
        host: String,
        isOver: Bool = false,
        standby: (notice: PromotionNotice, host: String)? = nil
    ) {
        self.notice = notice
        self.host = host
        self.isOver = isOver
        self.standby = standby
    }
}
