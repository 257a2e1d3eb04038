import DunlinClusterCore
import LocalBroker
import NIOCore

/// Reads the segments that are due, in order, and routes them as fast as links and subscribers allow.
///
/// Owned by the link loop.
final class OutboxSender {
    /// How much is read at a time, and how much may be redirected and not yet handed over.
    private static let windowBytes: Int = 1 << 20
    /// The largest outbox that is sent without waiting for slow or full subscriber queues. Such a queue accepts twice
    /// this many bytes beyond its limit.
    private static let unpacedBytesMax: Int = 32 << 20

    private unowned let hub: LinkHub
    private let queue: OutboxQueue
    private let router: OutboxRouter
    /// The number of storage reads and route changes that the sender is waiting for.
    private var waits: Int = 0
    private var redirectedBytes: Int = 0

    init(hub: LinkHub, queue: OutboxQueue, router: OutboxRouter) {
        self.hub = hub
        self.queue = queue
        self.router = router
    }

    /// Whether no segment can make further progress now.
    func isIdle(gaps: Set<SegmentProgress.Gap>) -> Bool {
        self.redirectedBytes == 0 && !self.queue.segments.contains { self.isDue($0, gaps) }
    }

    func resume(gaps: Set<SegmentProgress.Gap>) {
        guard self.waits == 0, self.queue.segments.contains(where: { self.isDue($0, gaps) }) else { return }
        self.waits += 1
        self.router.whenRoutesApply { [weak self] in
            self?.waits -= 1
            self?.sendDue(gaps)
        }
    }

    private func isDue(_ segment: OutboxSegment, _ gaps: Set<SegmentProgress.Gap>) -> Bool {
        segment.progress.isDue(isMemberLinked: self.link(of: segment, gaps) != nil, gaps: gaps)
    }

    private func link(of segment: OutboxSegment, _ gaps: Set<SegmentProgress.Gap>) -> OutgoingLink? {
        guard segment.progress.isQueued, let lane: OutboxLane = segment.lane, lane.isLinked, lane.mergeWait == nil,
            !gaps.contains(.member(lane.outlet.name))
        else { return nil }
        return self.hub.peers[lane.outlet.name]?.outgoing
    }

    private func sendDue(_ gaps: Set<SegmentProgress.Gap>) {
        let isPaced: Bool = self.queue.bytes > Self.unpacedBytesMax
        var blocked: Set<String> = []
        let due: [OutboxSegment] = self.queue.segments.filter { self.isDue($0, gaps) }
        for (index, segment) in due.enumerated() {
            guard self.redirectedBytes < Self.windowBytes, !self.hub.isStopping else { return }
            let member: String = segment.progress.member.name
            let link: OutgoingLink? = self.link(of: segment, gaps)
            if link != nil, segment.lane?.hasRoom == false { blocked.insert(member) }
            guard !blocked.contains(member) else { continue }
            guard let records: ByteBuffer = segment.records else {
                return self.load(due[index...].filter { !blocked.contains($0.progress.member.name) })
            }
            if isPaced, self.router.isPressured(records) {
                blocked.insert(member)
                continue
            }
            self.queue.evict(segment)
            if let link { segment.lane?.send(segment, records, over: link) }
            // Redirect in the same tick, so that no migration marker falls between the direct and the redirected copy.
            self.redirect(segment, records, besides: link?.name, gaps)
        }
    }

    private func load(_ segments: [OutboxSegment]) {
        var bytes: Int = 0
        for segment in segments where bytes < Self.windowBytes {
            bytes += segment.bytes
            self.waits += 1
            self.queue.load(segment) {
                self.waits -= 1
                self.queue.onChange()
            }
        }
    }

    private func redirect(
        _ segment: OutboxSegment,
        _ records: ByteBuffer,
        besides receiver: String?,
        _ gaps: Set<SegmentProgress.Gap>
    ) {
        let progress: SegmentProgress = segment.progress
        var missed: Set<SegmentProgress.Gap> = gaps.union(self.hub.stalePeers.map(SegmentProgress.Gap.member))
        var peers: [LinkPeer] = self.hub.peers.values.filter {
            $0.name != receiver && !missed.contains(.member($0.name))
        }
        var restarted: UInt64 = 0
        if progress.direct != .abandoned {
            // The member's original process gets the segment directly. A restarted process stays in the list, because
            // a session that has migrated back to it may refuse the direct messages and need the redirected ones.
            peers.removeAll { $0.process == progress.member }
            restarted = peers.first { $0.name == progress.member.name }?.epoch ?? 0
        }
        if OutboxRecords.redirectable(records).readableBytes == 0 { missed = [] }
        guard self.queue.update(segment, { $0.beginRedirection(gaps: missed) }) else { return }
        let redirection = Redirection(failedPrimary: progress.member.epoch, restartedNode: restarted)
        self.withoutCover(at: peers) {
            self.router.redirect(records, redirection, through: Set(peers.map(\.outlet.slot)))
        }
        if progress.reassignsShares { self.router.reassign(records) }
        self.redirectedBytes += segment.bytes
        self.router.whenRedirected {
            self.redirectedBytes -= segment.bytes
            self.queue.update(segment) { $0.onRedirected(withShares: progress.reassignsShares) }
            self.queue.onChange()
        }
    }

    /// Keeps the lanes that cover promoted replicas from storing what `redirect` routes to them. The redirected segment
    /// already waits for those replicas, and each copy would be redirected and copied again whenever a gap closes.
    private func withoutCover(at peers: [LinkPeer], _ redirect: () -> Void) {
        let hosts = peers.filter { $0.outlet.lane?.coversPromotedReplicas == true }
        for host in hosts {
            host.outgoing.collect()
            host.outlet.lane?.coversPromotedReplicas = false
        }
        redirect()
        for host in hosts {
            host.outgoing.collect()
            host.outlet.lane?.coversPromotedReplicas = true
            host.outgoing.drain()
        }
    }
}

@available(*, unavailable)
extension OutboxSender: Sendable {}
