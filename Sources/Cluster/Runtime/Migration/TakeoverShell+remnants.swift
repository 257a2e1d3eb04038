import DunlinClusterCore
import LocalBroker
import NIOCore

/// Tells the source of a migration whether a backlog that it has forwarded is stored here.
extension TakeoverShell {
    /// A backlog that has not been answered yet.
    struct ReceivedRest: Sendable {
        var claim: UInt64
        var source: NodeID
        var straggler: NodeID
    }

    /// Residual queues rely on message identities, which need replication.
    var keepsRemnants: Bool { self.broker.isReconciling }

    /// Whether a migrated session may still receive a backlog, and so needs its ledger.
    var isForwarding: Bool { self.core.stragglingCount > 0 || !self.remnants.isEmpty }

    /// Passes the last part of a backlog to the core, and refuses the backlog unless a session takes it.
    func onLastRestPart(_ message: TakeoverMessage, claim: UInt64, straggler: NodeID, from peer: String) {
        if self.keepsRemnants, let source = self.core.id(of: peer) {
            self.restAtHand = ReceivedRest(claim: claim, source: source, straggler: straggler)
        }
        self.carryOut(self.core.onMessage(message, from: peer, now: self.loop.now))
        if let rest = self.restAtHand.take() { self.answerRest(rest, isStored: false) }
    }

    /// The completion handler with which the broker answers the current backlog; nil if it needs no answer.
    func takeRestAnswer() -> (@Sendable (Bool) -> Void)? {
        guard let rest = self.restAtHand.take() else { return nil }
        let bound: NIOLoopBound<TakeoverShell> = NIOLoopBound(self, eventLoop: self.loop)
        return { isStored in bound.value.answerRest(rest, isStored: isStored) }
    }

    /// The current backlog was added to an arriving session, and will be stored with it.
    func noteEarlyRest() {
        if let rest = self.restAtHand.take() { self.earlyRests[rest.claim, default: []].append(rest) }
    }

    func confirmEarlyRests(of claim: UInt64) {
        for rest in self.earlyRests.removeValue(forKey: claim) ?? [] { self.answerRest(rest, isStored: true) }
    }

    /// The source takes the session back, together with these backlogs.
    func dropEarlyRests(of claim: UInt64, from source: String) {
        let others: [ReceivedRest] = self.earlyRests[claim, default: []].filter { $0.source.name != source }
        self.earlyRests[claim] = others.isEmpty ? nil : others
    }

    private func answerRest(_ rest: ReceivedRest, isStored: Bool) {
        guard self.core.isKnown(rest.source) else { return }
        let message: TakeoverMessage = .restStored(claim: rest.claim, straggler: rest.straggler, isStored: isStored)
        self.carryOut([.send(message, to: rest.source.name)])
    }
}
