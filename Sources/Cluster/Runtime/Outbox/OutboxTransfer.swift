import DunlinClusterCore
import LocalBroker
import NIOCore
import Synchronization

/// Moves the outbox of a promoted replica to the node that hosts it, one segment at a time.
///
/// Owned by the promoted replica's link loop.
final class OutboxTransfer {
    private let queue: OutboxQueue
    private let broker: Broker
    private let host: NIOLoopBound<FailoverCoordinator>
    private var moving: (segment: OutboxSegment, isStored: Flag)?

    /// Set by the host once it has stored a segment. The host cannot call back, because the promoted replica's loop may
    /// end first.
    private final class Flag: Sendable {
        let value: Atomic<Bool> = Atomic(false)
    }

    init(from queue: OutboxQueue, of broker: Broker, to host: NIOLoopBound<FailoverCoordinator>) {
        self.queue = queue
        self.broker = broker
        self.host = host
    }

    /// Takes the next step, and returns whether nothing is left.
    ///
    /// - Parameter redirectsWills: the wills that the promoted replica has published may have missed some sessions.
    func advance(redirectsWills: Bool) -> Bool {
        if let (segment, isStored) = self.moving {
            guard isStored.value.load(ordering: .acquiring) else { return false }
            self.moving = nil
            self.queue.remove(segment)
        }
        if redirectsWills {
            let progress = SegmentProgress(for: NodeID(name: "", epoch: Redirection.everySession), .abandoned)
            if self.queue.append(OutboxRecords.redirectable(self.broker.takePublishedWills()), progress) != nil {
                RecoveryBranch.willsRedirected.mark()
            }
        }
        guard let segment: OutboxSegment = self.queue.segments.first else { return true }
        let isStored = Flag()
        self.moving = (segment, isStored)
        self.queue.load(segment) { [host, broker] in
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
