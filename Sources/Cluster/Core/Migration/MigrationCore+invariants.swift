package import NIOCore

extension MigrationCore {
    /// Describes the first invariant that does not hold. The simulator calls this after every event.
    package func violatedInvariant(now: NIODeadline) -> String? {
        for claim in self.claims.values {
            let hasTimer: Bool = claim.paging.isActive ? self.isPaging : claim.nextDeadline != nil
            if !hasTimer { return "the claim for \(claim.message.clientID) waits without a deadline" }
            // Claims wait only for earlier ones, which rules out cycles.
            if claim.held.contains(where: { ($0.claim.epoch, $0.from) < (claim.message.epoch, self.name) }) {
                return "the claim for \(claim.message.clientID) holds an earlier one"
            }
        }
        for outgoing in self.outgoing.values {
            if outgoing.paging != nil, !self.isPaging { return "a departure is paging without a timer" }
            let rank: (UInt64, String) = (outgoing.claim.epoch, outgoing.key.destination)
            if outgoing.held.contains(where: { ($0.claim.epoch, $0.from) < rank }) {
                return "the departure of \(outgoing.claim.clientID) holds an earlier claim"
            }
        }
        // If a deadline stayed due after `onTime`, the timer would fire continuously, and the event loop would never
        // read its sockets.
        if self.nextDeadline ?? .distantFuture <= now {
            var copy: MigrationCore = self
            _ = copy.onTime(now)
            if copy.nextDeadline ?? .distantFuture <= now { return "a deadline is still due after onTime" }
        }
        return self.peers.violatedInvariant ?? self.claims.violatedInvariant ?? self.late.violatedInvariant
            ?? self.outgoing.violatedInvariant ?? self.residualRoutes.violatedInvariant
            ?? self.laggingPeerTracker.violatedInvariant
    }
}
