import DunlinClusterCore
import LocalBroker
import NIOConcurrencyHelpers
import NIOCore

/// Tells the broker how much of its data volume the replicas take.
///
/// Owned by the link loop.
final class VolumeReporter {
    private static let idleInterval: TimeAmount = .minutes(1)

    private unowned let failover: FailoverCoordinator
    private let isMeasuring: NIOLockedValueBox<Bool> = NIOLockedValueBox(false)
    private var measured: (batches: [UInt64], at: NIODeadline) = ([], .distantPast)

    init(_ failover: FailoverCoordinator) {
        self.failover = failover
    }

    /// Measures the replicas if they have changed or `idleInterval` has passed. Call it at every heartbeat.
    func update() {
        guard let broker = self.failover.broker, broker.hasQueueSpace,
            let hostedReplicas = self.failover.hostedReplicas,
            !self.isMeasuring.withLockedValue({ $0 })
        else { return }
        let now = self.failover.hub.loop.now
        let batches: [UInt64] = hostedReplicas.replicatedPrimaries.map { hostedReplicas.batch(of: $0.name) }
        guard batches != self.measured.batches || now >= self.measured.at + Self.idleInterval else { return }
        self.measured = (batches, now)
        self.isMeasuring.withLockedValue { $0 = true }
        // The task uses no event loop, so it may outlast the node.
        Task { [stores = hostedReplicas.stores, isMeasuring] in
            var total = (size: 0, used: 0)
            for store in stores {
                guard let (size, used) = await (store.completeStorage as? SQLiteStorage)?.pageUse() else { continue }
                total = (total.size + size, total.used + used)
            }
            broker.noteReplicaSpace(size: total.size, used: total.used)
            isMeasuring.withLockedValue { $0 = false }
        }
    }
}

@available(*, unavailable)
extension VolumeReporter: Sendable {}
