import DunlinClusterCore
import LocalBroker
import NIOCore

/// Collects the messages for the sessions that a member had before it restarted, while an unreachable node may have
/// adopted them. In that situation, their filters are in no subscription table that this node can see.
///
/// Owned by the link loop.
final class FormerSessions: OutletBacking {
    let outlet: PeerOutlet
    /// The nodes and promoted replicas that may have sessions but were unreachable at the last review.
    var gaps: Set<SegmentProgress.Gap>
    private let process: NodeID
    private let queue: OutboxQueue
    /// The filters of the former sessions; nil once the new process's table has turned out to lack some.
    private var filters: [[UInt8]]?

    init(of process: NodeID, filters: [[UInt8]], outlet: PeerOutlet, queue: OutboxQueue, gaps: Set<SegmentProgress.Gap>)
    {
        self.process = process
        self.filters = filters
        self.outlet = outlet
        self.queue = queue
        self.gaps = gaps
    }

    /// Whether collecting can stop, because the member has kept its sessions or all subscription tables are current.
    func isOver(_ failover: FailoverCoordinator) -> Bool {
        if let peer: LinkPeer = failover.hub.peers[self.process.name], peer.table.isComplete,
            self.filters.take()?.allSatisfy({ peer.table[$0] != nil }) == true
        {
            return true
        }
        return failover.hub.stalePeers.isEmpty && failover.routesToAllSessions
    }

    func storeDiverted(_ records: ByteBuffer) {
        let missed: Set<SegmentProgress.Gap>? = self.gaps.isEmpty ? nil : self.gaps
        self.queue.append(records, SegmentProgress(for: self.process, .abandoned, missed: missed))
    }

    // The outlet has no link, and all of its messages are diverted.
    func onTaken(_ records: ByteBuffer) {}
    func onConfirmed(through position: UInt64) {}
    func storeUnconfirmed() {}
    func exclude(shares: ByteBuffer) {}
    func divert() {}
}

@available(*, unavailable)
extension FormerSessions: Sendable {}
