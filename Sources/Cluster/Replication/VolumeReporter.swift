import DunlinClusterCore
import LocalBroker
import NIOConcurrencyHelpers
import NIOCore

/// Exchanges the use of data volumes with peers, so that queues grow only as far as their replicas fit.
///
/// Owned by the link loop.
final class VolumeReporter {
    private static let idleInterval: TimeAmount = .minutes(1)

    private unowned let failover: FailoverCoordinator
    /// The bytes in use in each primary's replica; nil during a measurement.
    private let replicaUse: NIOLockedValueBox<[String: Int]?> = NIOLockedValueBox([:])
    private var measured: (batches: [UInt64], at: NIODeadline) = ([], .distantPast)

    init(_ failover: FailoverCoordinator) {
        self.failover = failover
    }

    func onLinkUp(_ name: String) {
        self.failover.hub.peers[name]?.announcedVolume = nil
        self.update()
    }

    /// Call it at every heartbeat.
    func update() {
        guard let broker: Broker = self.failover.broker, let keeper: ReplicaKeeper = self.failover.keeper else {
            return
        }
        let hub: LinkHub = self.failover.hub
        let inSync: [ReplicaStatus.Backup] = self.failover.replication()?.backups.filter(\.isInStep) ?? []
        guard
            let own: VolumeUse = broker.exchangeVolumeUse(
                ofReplicaNodes: inSync.compactMap { hub.peers[$0.name]?.volume }
            ),
            let replicaUse: [String: Int] = self.replicaUse.withLockedValue({ $0 }), own.capacity > 0
        else { return }
        for peer in hub.peers.values where peer.outgoing.feed != nil && self.failover.hasCopies(peer.name) {
            let volume = VolumeUse(capacity: own.capacity, used: own.used - replicaUse[peer.name, default: 0])
            if let last: VolumeUse = peer.announcedVolume,
                abs(last.capacity - volume.capacity) + abs(last.used - volume.used) < volume.capacity / 256
            {
                continue
            }
            peer.announcedVolume = volume
            peer.outgoing.send(.volume(volume))
        }
        self.measureIfDue(keeper, broker, now: hub.loop.now)
    }

    private func measureIfDue(_ keeper: ReplicaKeeper, _ broker: Broker, now: NIODeadline) {
        let batches: [UInt64] = keeper.wholeOwners.map { keeper.batch(of: $0.name) }
        guard batches != self.measured.batches || now >= self.measured.at + Self.idleInterval else { return }
        self.measured = (batches, now)
        self.replicaUse.withLockedValue { $0 = nil }
        // The task uses no event loop, so it may outlast the node.
        Task { [stores = keeper.stores, replicaUse] in
            var total: Int = 0
            var use: [String: Int] = [:]
            for store in stores {
                guard let name: String = store.wholeOwner?.name,
                    let (size, used) = await (store.wholeStorage as? SQLiteStorage)?.pageUse()
                else { continue }
                total += size
                use[name] = used
            }
            broker.noteReplicaSpace(size: total, used: use.values.reduce(0, +))
            replicaUse.withLockedValue { $0 = use }
        }
    }
}

@available(*, unavailable)
extension VolumeReporter: Sendable {}
