import DunlinClusterCore
import LocalBroker
import NIOCore

/// Consecutive messages of the outbox, which are read, sent and deleted together.
final class OutboxSegment {
    /// The segment's number in storage; nil if the segment is only in memory.
    fileprivate let number: UInt64?
    fileprivate(set) var progress: SegmentProgress
    fileprivate(set) var count: Int = 0
    fileprivate(set) var bytes: Int = 0
    /// The segment's records; nil if they are only in storage.
    fileprivate(set) var records: ByteBuffer?
    fileprivate var isOpen: Bool = false
    /// The lane to the segment's member, if there is one.
    weak var lane: OutboxLane?

    fileprivate init(number: UInt64?, _ progress: SegmentProgress) {
        self.number = number
        self.progress = progress
    }
}

/// The segments of a node's outbox, oldest first.
///
/// Owned by the link loop.
final class OutboxQueue {
    private static let segmentBytesMax: Int = 512 << 10
    private static let segmentCountMax: Int = 4_096
    /// An outbox up to this size stays in memory.
    private static let residentBytesMax: Int = 2 << 20

    let storage: OutboxStorage
    private let isStored: Bool
    private(set) var segments: [OutboxSegment] = []
    /// Called when a segment is added or can proceed.
    let onChange: () -> Void
    /// Called with the number of messages that could not be read back.
    private let onMissing: (_ count: Int, _ member: String) -> Void

    init(
        _ storage: OutboxStorage,
        isStored: Bool,
        onChange: @escaping () -> Void,
        onMissing: @escaping (Int, String) -> Void
    ) {
        self.storage = storage
        self.isStored = isStored
        self.onChange = onChange
        self.onMissing = onMissing
    }

    var bytes: Int { self.segments.reduce(0) { $0 + $1.bytes } }

    func restore(_ stored: [StoredOutbox.Segment]) {
        for found in stored {
            let segment = OutboxSegment(number: found.number, SegmentProgress(label: found.label))
            (segment.count, segment.bytes) = (found.count, found.bytes)
            self.segments.append(segment)
        }
    }

    /// Adds the QoS 1 and 2 messages among the records.
    ///
    /// - Returns: their segment; nil if there are none.
    @discardableResult
    func append(_ all: ByteBuffer, _ progress: SegmentProgress, lane: OutboxLane? = nil) -> OutboxSegment? {
        let (records, count): (ByteBuffer, Int) = OutboxRecords.sequenced(all)
        guard count > 0 else { return nil }
        let segment: OutboxSegment = self.openSegment(progress, lane: lane)
        segment.count += count
        segment.bytes += records.readableBytes
        segment.records?.writeImmutableBuffer(records)
        if let number: UInt64 = segment.number { self.storage.append(records, to: number) }
        if segment.bytes >= Self.segmentBytesMax || segment.count >= Self.segmentCountMax { self.evict(segment) }
        return segment
    }

    /// The segment to which new messages are added. An open segment stays in memory, so that a link can catch up with
    /// its publishers.
    private func openSegment(_ progress: SegmentProgress, lane: OutboxLane?) -> OutboxSegment {
        if let last: OutboxSegment = self.segments.last(where: { $0.lane === lane }), last.isOpen {
            if last.progress.extend(by: progress) { return last }
            self.evict(last)
        }
        let segment = OutboxSegment(number: self.isStored ? self.storage.makeSegmentNumber() : nil, progress)
        (segment.lane, segment.records, segment.isOpen) = (lane, ByteBuffer(), true)
        if let number: UInt64 = segment.number { self.storage.setLabel(progress.label, of: number) }
        self.segments.append(segment)
        self.onChange()
        return segment
    }

    /// Closes a segment to new messages, and frees its memory if it is stored and the outbox is large.
    func evict(_ segment: OutboxSegment) {
        segment.isOpen = false
        if segment.number != nil, self.bytes > Self.residentBytesMax { segment.records = nil }
    }

    /// Brings a segment's records into memory.
    func load(_ segment: OutboxSegment, _ done: @escaping () -> Void) {
        segment.isOpen = false
        guard segment.records == nil, let number: UInt64 = segment.number else { return done() }
        self.storage.read(number, count: segment.count) { all in
            let (records, count): (ByteBuffer, Int) = OutboxRecords.sequenced(all)
            if count < segment.count { self.onMissing(segment.count - count, segment.progress.member.name) }
            (segment.records, segment.count) = (records, count)
            done()
        }
    }

    /// Changes a segment's progress, and deletes the segment if nothing is left to do.
    func update<Result>(_ segment: OutboxSegment, _ change: (inout SegmentProgress) -> Result) -> Result {
        let label: String = segment.progress.label
        let result: Result = change(&segment.progress)
        if segment.progress.isFinished {
            self.remove(segment)
        } else if let number: UInt64 = segment.number, segment.progress.label != label {
            self.storage.setLabel(segment.progress.label, of: number)
        }
        return result
    }

    func remove(_ segment: OutboxSegment) {
        guard let index: Int = self.segments.firstIndex(where: { $0 === segment }) else { return }
        self.segments.remove(at: index)
        if let number: UInt64 = segment.number { self.storage.delete(number) }
    }
}

@available(*, unavailable)
extension OutboxQueue: Sendable {}
