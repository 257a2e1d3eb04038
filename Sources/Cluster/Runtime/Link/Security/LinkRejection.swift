import Synchronization

/// Whether this node has no links because its handshake with a peer that started earlier fails.
///
/// A failed handshake does not show which side is misconfigured, so the oldest node stays in service. The link loop
/// writes the state, and health checks read it without waiting for that loop.
final class LinkRejection: Sendable {
    private let state: Atomic<Bool> = Atomic<Bool>(false)

    var isRejected: Bool { self.state.load(ordering: .relaxed) }

    /// Must be called on the link loop.
    func update(from hub: LinkHub) {
        let epoch: UInt64 = hub.configuration.epoch
        let isLinked: Bool = hub.peers.values.contains(where: { $0.outgoing.phase == .up })
        // Require more than one failure, because a peer that dies can interrupt a single handshake.
        let hasFailed: Bool = hub.peers.values.contains(where: { $0.outgoing.failedHandshakes > 1 && $0.epoch < epoch })
        self.state.store(hasFailed && !isLinked, ordering: .relaxed)
    }
}
