import DunlinClusterCore
import LocalBroker
import NIOCore

/// The wills that a promoted replica has published, for the sessions to which it had no routes.
///
/// While no route is known to be lacking, the wills are kept only in memory, because redirecting them without need could
/// duplicate them. Once one is, they are stored as outbox segments, which `OutboxTransfer` moves to the host. Each later
/// will is added in the same write that deletes its row, so it survives a failure of the host.
///
/// Owned by the promoted replica's link loop.
final class PublishedWills {
    /// Apart from the outbox, so that the promoted replica does not send the segments itself.
    let queue: OutboxQueue
    /// How many of the broker's stored messages are these wills.
    private(set) var storedCount: UInt64 = 0
    private let broker: Broker
    private var records: ByteBuffer = ByteBuffer()
    private var hasLackedRoutes: Bool = false

    init(of broker: Broker, onMissing: @escaping (Int, String) -> Void) {
        self.broker = broker
        self.queue = OutboxQueue(OutboxStorage(of: broker), isStored: true, onChange: {}, onMissing: onMissing)
        broker.observePublishedWills { [weak self] in self?.add($0) }
    }

    /// The promoted replica lacks the routes to some sessions of other members.
    func onRoutesLacking() {
        self.hasLackedRoutes = true
        self.store()
    }

    private func add(_ record: ByteBuffer) {
        self.records.writeImmutableBuffer(record)
        if self.hasLackedRoutes { self.store() }
    }

    private func store() {
        let progress = SegmentProgress(for: NodeID(name: "", epoch: Redirection.everySession), .abandoned)
        let before: UInt64 = self.broker.storedMessageCount
        let records: ByteBuffer = OutboxRecords.redirectable(exchange(&self.records, with: ByteBuffer()))
        if self.queue.append(records, progress) != nil { RecoveryBranch.willsRedirected.mark() }
        self.storedCount += self.broker.storedMessageCount - before
    }
}

@available(*, unavailable)
extension PublishedWills: Sendable {}
