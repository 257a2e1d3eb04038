import DunlinClusterCore
import NIOCore

/// Sends the requests of `WillBarrierCore`, and defers work until the published wills have reached their subscribers.
///
/// Owned by the link loop.
final class WillBarrier {
    private static let pollTime = TimeAmount.milliseconds(2)

    private unowned let hub: LinkHub
    private unowned let failover: FailoverCoordinator
    /// How many wills have been published.
    private let wills: () -> UInt64
    private var core = WillBarrierCore()
    private var waiting: [(wills: UInt64, body: () -> Void)] = []
    private var isTimerArmed = false

    init(hub: LinkHub, failover: FailoverCoordinator, wills: @escaping () -> UInt64) {
        self.hub = hub
        self.failover = failover
        self.wills = wills
    }

    /// Calls `body` when this node may respond to a claim for one of the failed node's clients.
    func whenMayRespond(_ claim: MigrationMessage.Claim, _ fenced: MigrationCore.Fenced, _ body: @escaping () -> Void) {
        guard self.core.delays(claim, fenced) else { return body() }
        self.whenPassed { [weak self] in
            self?.core.onResponded(claim, fenced)
            body()
        }
    }

    /// Calls `body` when the wills published so far have been delivered.
    func whenPassed(_ body: @escaping () -> Void) {
        let wills = self.wills()
        guard wills > self.core.passed else { return body() }
        self.waiting.append((wills, body))
        self.armTimer()
    }

    /// Whether all published wills have been delivered. If not, this starts a round of the barrier.
    func isPassed() -> Bool {
        self.whenPassed {}
        return self.waiting.isEmpty
    }

    func onPassed(_ number: UInt64, wasLagging: Bool, at peer: String) {
        if self.core.onResponse(number, wasLagging: wasLagging, from: peer) { self.advance() }
    }

    private func advance() {
        guard !self.waiting.isEmpty else { return }
        let hub = self.hub
        let request = self.core.advance(
            wills: self.wills(),
            peers: Set(hub.peers.keys.filter(self.failover.isLinked)),
            areDelivered: hub.peers.values.allSatisfy { $0.outgoing.isDelivered() },
            now: hub.loop.now
        )
        if let request {
            let barrier = MigrationMessage.barrier(request.number).encode()
            for peer in request.peers.sorted() { hub.send(control: barrier, to: peer) }
        }
        let due = self.waiting.prefix { $0.wills <= self.core.passed }.map(\.body)
        self.waiting.removeFirst(due.count)
        for body in due { body() }
        self.armTimer()
    }

    private func armTimer() {
        guard !self.isTimerArmed, !self.waiting.isEmpty else { return }
        self.isTimerArmed = true
        self.hub.loop.assumeIsolated().scheduleTask(in: Self.pollTime) { [weak self] in
            self?.isTimerArmed = false
            self?.advance()
        }
    }
}

@available(*, unavailable)
extension WillBarrier: Sendable {}
