import DunlinClusterCore
import LocalBroker
import NIOCore

/// Reads a link's frames ahead, and has their messages matched with subscribers on all loops. See `RoutedBatch`.
///
/// Owned by the link loop.
final class ParallelMatcher {
    /// Consecutive frames that make up one job.
    private struct Group: Sendable {
        var frames: [LinkFrame] = []
        /// The matched subscribers for each frame; empty if the group was not matched.
        var routed: [RoutedBatch?] = []
        /// The offset that was added to the expiry times in `routed`.
        var expiryShift: Int64 = 0
    }

    private static let groupBytes: Int = 64 << 10
    /// The size of the shortest record, including its length prefix.
    private static let recordBytesMin: Int = 5

    private let broker: Broker
    private let messagesMin: Int
    private let expiryShift: () -> Int64
    private let jobs: OrderedJobs<Group>
    private var backoff: MatchBackoff = MatchBackoff()
    private var current: Group = Group()
    private var nextIndex: Int = 0

    /// - Parameters:
    ///   - expiryShift: how far this node's clock is ahead of the peer's.
    ///   - onReady: called when `next` has more frames.
    init?(workers: LinkWorkers, expiryShift: @escaping () -> Int64, onReady: @escaping () -> Void) {
        guard let broker = workers.broker else { return nil }
        self.broker = broker
        self.messagesMin = workers.limits.messagesMin
        self.expiryShift = expiryShift
        self.jobs = OrderedJobs(workers: workers, onReady: onReady)
    }

    var isEmpty: Bool { self.jobs.isEmpty }
    var isFull: Bool { self.jobs.isFull }

    /// The receivers of the frame that `next` returned last, if it was matched in advance.
    var routed: RoutedBatch? {
        guard !self.current.routed.isEmpty, self.current.expiryShift == self.expiryShift() else { return nil }
        return self.current.routed[self.nextIndex - 1]
    }

    /// The next frame; nil if it has not arrived, or is still being matched.
    func next(from decoder: inout LinkFrameDecoder) throws(LinkError) -> LinkFrame? {
        if self.nextIndex == self.current.frames.count {
            self.current = Group()
            self.nextIndex = 0
            if self.jobs.isEmpty, decoder.buffer.readableBytes < self.messagesMin * Self.recordBytesMin {
                return try decoder.next()
            }
            while !self.jobs.isFull, try self.readGroup(from: &decoder) {}
            guard let group = self.jobs.next() else {
                // The waiting frames share the decoder's storage, so its next write would copy the whole capacity.
                if !self.jobs.isEmpty, decoder.buffer.readerIndex > 0 {
                    decoder.buffer = ByteBuffer(bytes: decoder.buffer.readableBytesView)
                }
                return nil
            }
            self.current = group
            if case let batch?? = group.routed.first(where: { $0 != nil }) {
                self.backoff.onResult(isCurrent: self.broker.isCurrent(batch))
            }
        }
        self.nextIndex += 1
        return self.current.frames[self.nextIndex - 1]
    }

    func stopOffloading() {
        self.jobs.stopOffloading()
    }

    /// - Returns: false if the decoder has no complete frame.
    private func readGroup(from decoder: inout LinkFrameDecoder) throws(LinkError) -> Bool {
        let available: Int = decoder.buffer.readableBytes
        var frames: [LinkFrame] = []
        var messages: Int = 0
        while available - decoder.buffer.readableBytes < Self.groupBytes, let frame = try decoder.next() {
            frames.append(frame)
            messages += frame.publishedBatch?.count ?? 0
        }
        guard !frames.isEmpty else { return false }
        let bytes: Int = available - decoder.buffer.readableBytes
        guard messages >= self.messagesMin, self.backoff.shouldTry() else {
            self.jobs.append(Group(frames: frames), bytes: bytes)
            return true
        }
        let shift: Int64 = self.expiryShift()
        self.jobs.submit(bytes: bytes) { [frames, broker = self.broker] worker in
            var routeCount: Int = 0
            let routed: [RoutedBatch?] = frames.map { frame in
                guard routeCount < RoutedBatch.routesMax, var records = frame.publishedBatch?.records else {
                    return nil
                }
                MessageRecord.shiftExpiry(in: &records, by: shift)
                let batch: RoutedBatch = broker.route(records, onShard: worker.shard)
                routeCount += batch.routeCount
                return batch
            }
            return Group(frames: frames, routed: routed, expiryShift: shift)
        }
        return true
    }
}

@available(*, unavailable)
extension ParallelMatcher: Sendable {}

extension LinkFrame {
    fileprivate var publishedBatch: RecordBatch? {
        switch self {
        case .publish(let batch), .publishOnce(let batch): batch
        default: nil
        }
    }
}
