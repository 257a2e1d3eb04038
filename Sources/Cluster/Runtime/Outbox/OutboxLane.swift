import DequeModule
import DunlinClusterCore
import LocalBroker
import NIOCore

/// Connects one outlet to the outbox (`OutboxCoordinator`). Each unconfirmed message is in one of three states:
///
/// ```text
/// outlet ──▶ unstored ── store ──▶ sent ◀── send ── queued ◀── outlet, while it is diverted
///            link only             link and outbox   outbox only
/// ```
///
/// The peer's confirmation ends the first two. Normally it arrives while a message is unstored, so nothing is written.
/// If the link loses its copies, `rewind` queues all messages again.
///
/// The lane *diverts* the outlet when the link is nearly full. To keep their order, all new messages are then queued,
/// until `OutboxSender` has sent the last queued segment.
///
/// Owned by the link loop.
final class OutboxLane: OutletBacking {
    let outlet: PeerOutlet
    /// The member that the messages are for. Unlike the outlet's name, it stays the same when a promoted replica takes
    /// over.
    var member: NodeID
    /// The links have no state for the member, so all of its messages are diverted.
    var isParked: Bool = false
    var isLinked: Bool = false
    /// The member's routes are the stored ones, and it may host promoted replicas whose tables have not arrived. Its
    /// confirmation then does not show that every session has a message, so each message is stored for redirection.
    var coversPromotedReplicas: Bool = false
    /// While it is set, messages are diverted and stay in the outbox.
    var mergeWait: MergeWait?
    /// The cluster's gaps, as of the last review.
    var gaps: Set<SegmentProgress.Gap> = []

    private let queue: OutboxQueue
    private let linkBytesMax: Int
    private var unstored: UnstoredBatches = UnstoredBatches()
    private var sent: Deque<OutboxSegment> = []

    init(_ outlet: PeerOutlet, queue: OutboxQueue, linkBytesMax: Int) {
        self.outlet = outlet
        self.member = NodeID(name: outlet.name, epoch: Redirection.unknownNode)
        self.queue = queue
        self.linkBytesMax = linkBytesMax
    }

    var isActive: Bool { self.outlet.backing != nil }

    /// The member is present, but new messages for it still go to the outbox.
    var isCatchingUp: Bool { self.outlet.isDiverted && !self.outlet.isAbsent }

    /// Whether the link has room for another segment.
    var hasRoom: Bool { self.linkBytes <= self.linkBytesMax / 16 }

    /// Backpressure begins earlier, at half of the link's limit.
    private var isLinkNearlyFull: Bool { self.linkBytes > self.linkBytesMax / 4 * 3 }

    /// Messages are normally stored when a publisher's wait ends. No publisher waits for a will to reach an absent
    /// member, and a covered message must outlast the member's confirmation.
    private var storesAtOnce: Bool {
        self.outlet.isAbsent && self.outlet.awaitedUntil == nil || self.coversPromotedReplicas
    }

    private var linkBytes: Int { self.sent.reduce(self.unstored.bytes) { $0 + $1.bytes } }

    /// The process whose former sessions accept the redirection of a segment.
    private func addressee(isCovered: Bool) -> NodeID {
        isCovered ? NodeID(name: self.member.name, epoch: Redirection.unknownNode) : self.member
    }

    // MARK: Unstored messages

    func onTaken(_ records: ByteBuffer) {
        self.unstored.add(records, through: self.outlet.appended, isCovered: self.coversPromotedReplicas)
        self.unstored.onTaken()
        if self.storesAtOnce { self.store() }
        guard self.isLinkNearlyFull else { return }
        self.store()
        self.outlet.isDiverted = true
    }

    func exclude(shares: ByteBuffer) { self.unstored.exclude(shares: shares) }

    // MARK: Sent messages

    func storeUnconfirmed() {
        self.unstored.add(self.outlet.pending, through: self.outlet.appended, isCovered: self.coversPromotedReplicas)
        self.store()
    }

    private func store() {
        while let batch: UnstoredBatches.Batch = self.unstored.popFirst() {
            let progress = SegmentProgress(
                for: self.addressee(isCovered: batch.isCovered),
                .sent(through: batch.position),
                missed: batch.isCovered ? self.gaps : []
            )
            guard let segment: OutboxSegment = self.queue.append(batch.records, progress, lane: self) else { continue }
            if self.sent.last !== segment { self.sent.append(segment) }
        }
        // A link that is down sends nothing, so a large copy in its memory is useless.
        if !self.isLinked, self.linkBytes > self.linkBytesMax / 8 { self.outlet.isDiverted = true }
    }

    func onConfirmed(through position: UInt64) {
        while self.unstored.popFirst(through: position) != nil {}
        while let segment: OutboxSegment = self.sent.first {
            self.queue.update(segment) { $0.onConfirmed(through: position) }
            guard !segment.progress.awaitsMember else { return }
            self.sent.removeFirst()
            self.queue.onChange()
        }
    }

    // MARK: Queued messages

    func divert() {
        self.storeUnconfirmed()
        self.outlet.isDiverted = true
    }

    func storeDiverted(_ records: ByteBuffer) {
        let addressee: NodeID = self.addressee(isCovered: self.coversPromotedReplicas)
        let progress = SegmentProgress(for: addressee, .queued(isLate: self.outlet.isAbsent), missed: self.gaps)
        self.queue.append(records, progress, lane: self)
    }

    /// Treats the link's copies of the messages as lost, and restarts the outlet's numbering at `position`.
    func rewind(to position: UInt64) {
        self.divert()
        for segment in self.queue.segments where segment.lane === self {
            self.queue.update(segment) { $0.onLinkLost() }
        }
        self.sent = []
        _ = self.outlet.take()
        self.outlet.renumber(unconfirmed: position)
        self.unstored.position = position
    }

    /// Passes a queued segment to the link. If it was published while the member was absent, only persistent sessions
    /// receive it.
    func send(_ segment: OutboxSegment, _ records: ByteBuffer, over link: OutgoingLink) {
        let isLate: Bool = segment.progress.direct == .queued(isLate: true)
        link.collect()
        self.outlet.appended += UInt64(segment.count)
        self.unstored.position = self.outlet.appended
        self.queue.update(segment) { $0.onSent(through: self.outlet.appended) }
        self.sent.append(segment)
        link.enqueue(isLate ? OutboxRecords.forPersistentSessions(records) : records)
        link.drain()
        self.endDiversionIfCaughtUp()
    }

    func endDiversionIfCaughtUp() {
        guard self.isCatchingUp, self.mergeWait == nil else { return }
        self.outlet.isDiverted = self.queue.segments.contains { $0.lane === self && $0.progress.isQueued }
    }

    // MARK: Beginning and ending

    func activate() {
        guard !self.isActive else { return }
        self.outlet.backing = self
        self.unstored.position = self.outlet.appended
    }

    /// Stops storing the outlet's messages, and detaches the lane's segments so that they are assigned again.
    func deactivate() {
        self.coversPromotedReplicas = false
        self.outlet.backing = nil
        self.outlet.isDiverted = false
        self.queue.storage.setStoring(false, for: self.outlet.slot)
        (self.unstored, self.sent) = (UnstoredBatches(), [])
        for segment in self.queue.segments where segment.lane === self { segment.lane = nil }
    }
}

@available(*, unavailable)
extension OutboxLane: Sendable {}

extension PeerOutlet {
    /// Nil unless the outbox stores what the peer does not confirm.
    var lane: OutboxLane? { self.backing as? OutboxLane }
}
