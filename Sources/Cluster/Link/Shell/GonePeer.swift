import DunlinClusterCore
import LocalBroker
import NIOCore

/// What is kept of a gone member, in case it was only out of reach.
struct GonePeer {
    var epoch: UInt64
    var receiver: LinkReceiver
    var table: PeerTable
    /// The routes for which messages are collected while the member is away, and whether some are from before its
    /// last restart.
    var routes: [TableChange] = []
    var hasOldRoutes = false
    /// The share groups that its promoted replica has announced; nil if this node has not seen that table.
    var replicatedGroups: Set<[UInt8]>?
    /// What it has not acknowledged; nil if there was no link to it since this node started.
    var sender: LinkSender?
    /// Where the broker collects messages for the member, if it does; and how many the sender had taken over before
    /// that outlet began to count.
    var outlet: PeerOutlet?
    var takenBefore: UInt64 = 0
    var state = AbsentPeerState()
    /// How many messages of `sender` the statistics have counted as unsafe.
    var unsafeCounted: UInt64 = 0
    /// Set for a stand-in: the member whose place it has taken.
    var owner: NodeID?
    var until: NIODeadline

    /// It may be alive behind a broken network.
    var isSilent: Bool {
        self.owner == nil && !self.state.isDead && self.sender != nil && self.until < .distantFuture
    }
}
