import DunlinClusterCore
import DunlinClusterTypes
import LocalBroker
import NIOCore

/// One process of a member as this node sees it: the outgoing link, and the state received on the incoming link.
///
/// Owned by the link loop.
package final class LinkPeer {
    package let name: String
    package let epoch: UInt64
    var process: NodeID { NodeID(name: self.name, epoch: self.epoch) }
    let outgoing: OutgoingLink
    var receiver: LinkReceiver
    var table: PeerTable
    /// The last change of `table` whose routes this node has stored, and may therefore acknowledge.
    var storedTableSequence: UInt64
    var departedShares: DepartedShares
    var retainedSync = RetainedSync()
    var connections: PeerConnections
    var incoming: IncomingLink?
    /// Routes from before the member's restart. The broker keeps them until the new table has arrived and the member
    /// accepts messages.
    var oldRoutes: [TableChange] = []
    /// For a promoted replica, the routes of its primary.
    var primaryInterests: [[UInt8]: UInt8] = [:]
    /// Whether the peer has a data directory; nil until it has reported that.
    var hasStorage: Bool?
    /// The peer's process is proven dead.
    var isDead = false
    /// Set if gossip has declared the peer dead. The declaration takes effect when this task runs, or when the link
    /// breaks.
    var deferredDeath: Scheduled<Void>?
    /// The peer's initial control messages have arrived. `FailoverCoordinator` sets this.
    var hasAnnouncedState = false
    var statistics = LinkStatistics()
    var clock = PeerClock()
    /// The peer's clock skew has been logged.
    var isClockReported = false

    init(
        name: String,
        epoch: UInt64,
        outgoing: OutgoingLink,
        receiver: LinkReceiver,
        table: PeerTable
    ) {
        self.name = name
        self.epoch = epoch
        self.outgoing = outgoing
        self.receiver = receiver
        self.table = table
        self.storedTableSequence = table.sequence
        self.connections = PeerConnections(NodeID(name: name, epoch: epoch))
        self.departedShares = DepartedShares(table: table.all)
    }

    /// The buffer in which the broker collects messages for the peer.
    var outlet: PeerOutlet { self.outgoing.outlet }

    /// The incoming link is closed. Any snapshot or response in flight is lost.
    func onIncomingClosed(_ link: IncomingLink) {
        guard self.incoming === link else { return }
        self.incoming = nil
        self.table.onDisconnected()
        self.retainedSync.onDisconnected()
    }

    /// The routes of persistent sessions. Messages are collected for these while the member is absent.
    var persistentRoutes: [TableChange] {
        let known = self.table.all.filter { ($0.interest ?? 0) & TableChange.persistentBit != 0 }
        return known + self.oldRoutes(besides: known)
    }

    func oldRoutes(besides known: [TableChange]) -> [TableChange] {
        guard !self.oldRoutes.isEmpty else { return [] }
        let filters = Set(known.map(\.filter))
        return self.oldRoutes.filter { !filters.contains($0.filter) }
    }

    /// Whether both links are open, and each node has caught up with the state that the other had when the links
    /// opened.
    var isInSync: Bool {
        self.outgoing.phase == .up && self.incoming != nil && self.table.isComplete && self.retainedSync.isSettled
    }

    var statisticsNow: LinkStatistics {
        var statistics = self.statistics
        statistics.peer = self.name
        statistics.peerEpoch = self.epoch
        statistics.isIncomingUp = self.incoming != nil
        statistics.incomingVia = self.incoming?.via
        statistics.tableSequence = self.table.sequence
        statistics.tableCount = self.table.count
        statistics.tableDigest = self.table.digest
        statistics.isInSync = self.isInSync
        statistics.wallLead = self.clock.wallLead
        self.outgoing.report(into: &statistics)
        if statistics.isUp, self.incoming == nil {
            statistics.state = .connecting(reason: "the peer has not opened its link to this node")
        }
        return statistics
    }
}

@available(*, unavailable)
extension LinkPeer: Sendable {}
