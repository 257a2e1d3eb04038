import DunlinClusterCore
import NIOCore

/// Delays SUBACKs until the peers have this node's subscription table.
///
/// A peer acknowledges and discards messages for subscriptions that it does not know. Persistent subscriptions
/// therefore wait long enough to outlast TCP retransmissions and link reconnects. Other subscriptions wait briefly, and
/// only for peers with open links.
///
/// Owned by the link loop.
final class SubscriptionBarrier {
    private typealias Barrier = TableBarrier<(_ isConfirmed: Bool) -> Void>

    static let shortTimeout: TimeAmount = .milliseconds(100)
    private static let persistentTimeout: TimeAmount = .seconds(5)

    private unowned let hub: LinkHub
    private var short = Barrier()
    private var persistent = Barrier()
    private var timer: (deadline: NIODeadline, task: Scheduled<Void>)?

    init(_ hub: LinkHub) {
        self.hub = hub
    }

    var violatedInvariant: String? { self.short.violatedInvariant ?? self.persistent.violatedInvariant }

    func wait(isPersistent: Bool, _ done: @escaping (_ isConfirmed: Bool) -> Void) {
        let sequence: UInt64 = self.hub.ownTable.sequence
        if isPersistent {
            self.persistent.add(done, sequence: sequence, deadline: self.hub.loop.now + Self.persistentTimeout)
        } else {
            self.short.add(done, sequence: sequence, deadline: self.hub.loop.now + Self.shortTimeout)
        }
        self.review()
    }

    /// Releases the SUBACKs that need not wait any longer. Call it when a peer has confirmed changes, has lost its link
    /// or is gone.
    func review() {
        guard !self.short.isEmpty || !self.persistent.isEmpty else { return }
        let now: NIODeadline = self.hub.loop.now
        self.release(\.short, now: now) { $0.phase == .up }
        // A member that stays unreachable must not delay every subscription.
        self.release(\.persistent, now: now) { $0.phase == .up || now - $0.changedAt < Self.persistentTimeout }
        let next: NIODeadline = min(
            self.short.nextDeadline ?? .distantFuture,
            self.persistent.nextDeadline ?? .distantFuture
        )
        guard next < self.timer?.deadline ?? .distantFuture else { return }
        self.timer?.task.cancel()
        let task: Scheduled<Void> = self.hub.loop.assumeIsolated().scheduleTask(deadline: next) { [weak self] in
            self?.timer = nil
            self?.review()
        }
        self.timer = (next, task)
    }

    private func release(
        _ barrier: ReferenceWritableKeyPath<SubscriptionBarrier, Barrier>,
        now: NIODeadline,
        awaiting isAwaited: (OutgoingLink) -> Bool
    ) {
        var confirmed: UInt64 = .max
        for peer in self.hub.peers.values where isAwaited(peer.outgoing) {
            confirmed = min(confirmed, peer.outgoing.tableAcknowledged)
        }
        for done in self[keyPath: barrier].release(acknowledged: confirmed, now: .distantPast) { done(true) }
        for done in self[keyPath: barrier].release(acknowledged: confirmed, now: now) { done(false) }
    }
}

@available(*, unavailable)
extension SubscriptionBarrier: Sendable {}
