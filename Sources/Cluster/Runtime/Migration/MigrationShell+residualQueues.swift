import DunlinClusterCore
import LocalBroker
import NIOCore

/// Tells the source of a migration whether a backlog that it has forwarded is stored here.
extension MigrationShell {
    /// A backlog that still awaits its response.
    struct ReceivedResidual: Sendable {
        var claim: UInt64
        var source: NodeID
        var laggingPeer: NodeID
    }

    /// Residual queues rely on message identities, which need replication.
    var keepsResidualQueues: Bool { self.broker.isReconciling }

    /// Whether a migrated session may still receive a backlog, and so needs its ledger.
    var isForwarding: Bool { self.core.laggingCount > 0 || !self.residualQueues.isEmpty }

    /// Passes the last part of a backlog to the core, and refuses the backlog unless a session takes it.
    func onLastResidualPart(_ message: MigrationMessage, claim: UInt64, laggingPeer: NodeID, from peer: String) {
        if self.keepsResidualQueues, let source = self.core.id(of: peer) {
            self.currentResidual = ReceivedResidual(claim: claim, source: source, laggingPeer: laggingPeer)
        }
        self.carryOut(self.core.onMessage(message, from: peer, now: self.loop.now))
        if let residual = self.currentResidual.take() { self.respondToResidual(residual, isStored: false) }
    }

    /// The completion handler with which the broker responds to the current backlog; nil if it needs no response.
    func takeResidualResponder() -> (@Sendable (Bool) -> Void)? {
        guard let residual = self.currentResidual.take() else { return nil }
        let bound: NIOLoopBound<MigrationShell> = NIOLoopBound(self, eventLoop: self.loop)
        return { isStored in bound.value.respondToResidual(residual, isStored: isStored) }
    }

    /// The current backlog was added to an arriving session, and will be stored with it.
    func noteEarlyResidual() {
        if let residual = self.currentResidual.take() {
            self.earlyResiduals[residual.claim, default: []].append(residual)
        }
    }

    func confirmEarlyResiduals(of claim: UInt64) {
        for residual in self.earlyResiduals.removeValue(forKey: claim) ?? [] {
            self.respondToResidual(residual, isStored: true)
        }
    }

    /// Forgets the backlogs that came from `source` for this claim, because the source takes them back with the
    /// session.
    func dropEarlyResiduals(of claim: UInt64, from source: String) {
        let others: [ReceivedResidual] = self.earlyResiduals[claim, default: []].filter { $0.source.name != source }
        self.earlyResiduals[claim] = others.isEmpty ? nil : others
    }

    private func respondToResidual(_ residual: ReceivedResidual, isStored: Bool) {
        guard self.core.isKnown(residual.source) else { return }
        let message: MigrationMessage = .residualStored(
            claim: residual.claim,
            laggingPeer: residual.laggingPeer,
            isStored: isStored
        )
        self.carryOut([.send(message, to: residual.source.name)])
    }
}
