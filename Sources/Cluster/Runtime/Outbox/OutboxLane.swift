import DequeModule
import DunlinClusterCore
import LocalBroker
import NIOCore

/// Connects one outlet to the outbox. While the peer confirms messages in time, it only refers to the link's buffers.
///
/// Owned by the link loop.
final class OutboxLane: OutletBacking {
    /// Messages that the link has, up to a position of the outlet.
    private struct Batch {
        var position: UInt64
        var records: ByteBuffer
        /// The lane covered promoted replicas when it got the messages.
        var isCovered: Bool
    }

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
    private var unstored: Deque<Batch> = []
    private var unstoredBytes: Int = 0
    /// The segments of which the link has a copy.
    private var sent: Deque<OutboxSegment> = []
    /// How much of the outlet's pending records is stored already.
    private var storedPendingBytes: Int = 0
    private var lastPosition: UInt64 = 0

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

    private var linkBytes: Int { self.sent.reduce(self.unstoredBytes) { $0 + $1.bytes } }

    /// The process whose former sessions accept the redirection of a segment.
    private func addressee(isCovered: Bool) -> NodeID {
        isCovered ? NodeID(name: self.member.name, epoch: Redirection.unknownNode) : self.member
    }

    // MARK: The outlet

    func onTaken(_ records: ByteBuffer) {
        self.track(records)
        self.storedPendingBytes = 0
        // Store the records now, because no publisher waits for a will, so nothing else would cause a will to be
        // stored.
        if self.outlet.isAbsent, self.outlet.awaitedUntil == nil { self.storeTracked() }
        if self.coversPromotedReplicas { self.storeTracked() }
        // Divert messages at three quarters of the link's limit. Backpressure begins earlier, at half of that limit.
        if self.linkBytes > self.linkBytesMax / 4 * 3 {
            self.storeTracked()
            self.outlet.isDiverted = true
        }
    }

    func onConfirmed(through position: UInt64) {
        while let batch: Batch = self.unstored.first, batch.position <= position {
            self.unstoredBytes -= self.unstored.removeFirst().records.readableBytes
        }
        while let segment: OutboxSegment = self.sent.first {
            self.queue.update(segment) { $0.onConfirmed(through: position) }
            guard !segment.progress.awaitsMember else { return }
            self.sent.removeFirst()
            self.queue.onChange()
        }
    }

    func storeUnconfirmed() {
        self.track(self.outlet.pending)
        self.storeTracked()
    }

    func storeDiverted(_ records: ByteBuffer) {
        let addressee = self.addressee(isCovered: self.coversPromotedReplicas)
        let progress = SegmentProgress(for: addressee, .queued(isLate: self.outlet.isAbsent), missed: self.gaps)
        self.queue.append(records, progress, lane: self)
    }

    private func track(_ pending: ByteBuffer) {
        guard self.outlet.appended != self.lastPosition else { return }
        var records: ByteBuffer = pending
        records.moveReaderIndex(forwardBy: self.storedPendingBytes)
        self.storedPendingBytes = pending.readableBytes
        self.lastPosition = self.outlet.appended
        self.unstored.append(
            Batch(position: self.lastPosition, records: records, isCovered: self.coversPromotedReplicas)
        )
        self.unstoredBytes += records.readableBytes
    }

    private func storeTracked() {
        while let batch: Batch = self.unstored.popFirst() {
            let progress = SegmentProgress(
                for: self.addressee(isCovered: batch.isCovered),
                .sent(through: batch.position),
                missed: batch.isCovered ? self.gaps : []
            )
            guard let segment: OutboxSegment = self.queue.append(batch.records, progress, lane: self) else { continue }
            if self.sent.last !== segment { self.sent.append(segment) }
        }
        self.unstoredBytes = 0
        if !self.isLinked, self.linkBytes > self.linkBytesMax / 8 { self.outlet.isDiverted = true }
    }

    // MARK: The link

    func exclude(shares: ByteBuffer) {
        var remaining: ByteBuffer = OutboxRecords.sequenced(shares).records
        for index in self.unstored.indices where remaining.readableBytes > 0 {
            self.unstored[index].records = OutboxRecords.removing(&remaining, from: self.unstored[index].records)
        }
        self.unstoredBytes = self.unstored.reduce(0) { $0 + $1.records.readableBytes }
    }

    func divert() {
        self.storeUnconfirmed()
        self.outlet.isDiverted = true
    }

    /// Passes a queued segment to the link.
    func send(_ segment: OutboxSegment, _ records: ByteBuffer, over link: OutgoingLink) {
        let marks: Bool = segment.progress.direct == .queued(isLate: true)
        link.collect()
        self.outlet.appended += UInt64(segment.count)
        self.lastPosition = self.outlet.appended
        self.queue.update(segment) { $0.onSent(through: self.lastPosition) }
        self.sent.append(segment)
        link.enqueue(marks ? OutboxRecords.forPersistentSessions(records) : records)
        link.drain()
        self.endDiversionIfCaughtUp()
    }

    func endDiversionIfCaughtUp() {
        guard self.isCatchingUp, self.mergeWait == nil else { return }
        self.outlet.isDiverted = self.queue.segments.contains { $0.lane === self && $0.progress.isQueued }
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
        self.lastPosition = position
    }

    // MARK: Beginning and ending

    func activate() {
        guard !self.isActive else { return }
        self.outlet.backing = self
        self.lastPosition = self.outlet.appended
    }

    /// Stops storing the outlet's messages, and detaches the lane's segments so that they are assigned again.
    func deactivate() {
        self.coversPromotedReplicas = false
        self.outlet.backing = nil
        self.outlet.isDiverted = false
        self.queue.storage.setStoring(false, for: self.outlet.slot)
        (self.unstored, self.unstoredBytes, self.sent, self.storedPendingBytes) = ([], 0, [], 0)
        for segment in self.queue.segments where segment.lane === self { segment.lane = nil }
    }
}

@available(*, unavailable)
extension OutboxLane: Sendable {}

extension PeerOutlet {
    /// Nil unless the outbox stores what the peer does not confirm.
    var lane: OutboxLane? { self.backing as? OutboxLane }
}
