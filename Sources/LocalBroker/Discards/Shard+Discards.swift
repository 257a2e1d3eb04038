import NIOCore
import Protocol
import Synchronization

extension Shard {
    /// Records QoS 1 or 2 messages that a session will not get.
    func noteDiscarded(_ count: Int = 1, of session: Session, _ reason: DiscardReason) {
        guard count > 0 else { return }
        self.beginDrops(of: session)
        session.drops?.discarded[reason, default: 0] += count
    }

    /// Records the queue of a session that is ending, except for the jobs, which go to other members.
    func noteDiscardedQueue(of session: Session, _ reason: DiscardReason) {
        // Clients without persistent sessions commonly disconnect before they have acknowledged their last message.
        let inFlight: Int = session.state.expirySeconds == 0 ? 0 : session.state.log.unfinishedCount
        guard session.state.log.waitingCount + inFlight > 0 else { return }
        var count: Int = session.state.log.entries.count {
            $0.share == 0 && $0.qos != .atMostOnce && $0.state != .done && $0.state != .awaitingComplete
        }
        if session.state.shares.isEmpty || session.state.subscriptions.keys.contains(where: { !$0.isShared }) {
            count += session.state.log.tail.count
        }
        self.report(discarded: count, of: session, reason)
    }

    func report(discarded count: Int, of session: Session, _ reason: DiscardReason) {
        guard count > 0 else { return }
        let log: DiscardLog = self.shared.discards.withLock { $0 }
        log.add(count, for: session.clientID.text, reason, on: self.eventLoop, self.logger)
    }

    /// Reports everything that waits for a timer. Call it when the shard stops.
    func flushDiscards() {
        self.tellDrops()
        self.shared.discards.withLock { $0 }.logSummary(self.logger)
    }
}
