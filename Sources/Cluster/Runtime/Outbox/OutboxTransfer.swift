import DunlinClusterCore
import LocalBroker
import NIOCore
import Synchronization

/// Moves the outbox of a promoted replica to the node that hosts it, one segment at a time.
///
/// Owned by the promoted replica's link loop.
final class OutboxTransfer {
    private let queues: [OutboxQueue]
    private let broker: Broker
    private let host: NIOLoopBound<FailoverCoordinator>
    private var moving: (queue: OutboxQueue, segment: OutboxSegment, isStored: Flag)?

    /// Set by the host once it has stored a segment. The host cannot call back, because the promoted replica's loop may
    /// end first.
    private final class Flag: Sendable {
        let value: Atomic<Bool> = Atomic(false)
    }

    init(from queues: [OutboxQueue], of broker: Broker, to host: NIOLoopBound<FailoverCoordinator>) {
        self.queues = queues
        self.broker = broker
        self.host = host
    }

    /// Takes the next step, and returns whether nothing is left.
    func advance() -> Bool {
        if let (queue, segment, isStored) = self.moving {
            guard isStored.value.load(ordering: .acquiring) else { return false }
            self.moving = nil
            queue.remove(segment)
        }
        guard let queue = self.queues.first(where: { !$0.segments.isEmpty }) else { return true }
        let (segment, isStored): (OutboxSegment, Flag) = (queue.segments[0], Flag())
        self.moving = (queue, segment, isStored)
        queue.load(segment) { [host, broker] in
            let (label, now): (String, UInt64) = (segment.progress.label, broker.nowMilliseconds)
            host.eventLoop.execute { [records = segment.records] in
                guard var records, let outbox: OutboxCoordinator = host.value.outbox else { return }
                let shift: Int64 = Int64(clamping: host.value.hub.host.clocks.monotonic) - Int64(clamping: now)
                MessageRecord.shiftExpiry(in: &records, by: shift)
                var progress = SegmentProgress(label: label)
                // Postpone these share group messages while any node is unreachable. The host might otherwise route
                // them to the promoted replica, which would return them endlessly.
                if progress.hasOnlyUnassignedJobs { progress.postpone(during: outbox.members.gaps) }
                outbox.queue.append(records, progress)
                outbox.whenStored { isStored.value.store(true, ordering: .releasing) }
            }
        }
        return false
    }
}

@available(*, unavailable)
extension OutboxTransfer: Sendable {}
