import DunlinClusterCore
import LocalBroker
import NIOCore

/// The state that is kept for an absent member, in case it was only unreachable.
struct AbsentPeer {
    var epoch: UInt64
    var receiver: LinkReceiver = LinkReceiver()
    var table: PeerTable = PeerTable()
    /// The routes for which messages are collected while the member is absent, and whether some date from before its
    /// last restart.
    var routes: [TableChange] = []
    var hasOldRoutes = false
    /// The share groups that the member's promoted replica has announced; nil if this node has not seen that replica's
    /// table.
    var replicatedGroups: Set<[UInt8]>?
    /// The member's backlog of unacknowledged messages; nil if there has been no link to the member since this node
    /// started.
    var sender: LinkSender?
    /// The outlet in which the broker collects messages for the member, if any. `takenBefore` is how many messages the
    /// sender had taken before that outlet began to count.
    var outlet: PeerOutlet?
    var takenBefore: UInt64 = 0
    var state = AbsentPeerState()
    /// How many messages of `sender` the statistics have counted as unsafe.
    var unsafeCounted: UInt64 = 0
    /// The backlog's messages for share groups have been reassigned since the member was released.
    var hasReassignedShares: Bool = false
    /// For a promoted replica, the primary whose place it has taken.
    var primary: NodeID?
    var until: NIODeadline

    /// Whether the member is merely unreachable, and may be alive behind a network partition.
    var isUnresponsive: Bool {
        self.primary == nil && !self.state.isDead && self.sender != nil && self.until < .distantFuture
    }
}
