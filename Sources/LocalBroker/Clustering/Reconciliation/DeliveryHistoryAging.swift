/// Decides which acknowledgements a session can forget although it still has a ledger. A value without IO or clock.
///
/// Each migration renews the ledger, so a client that changes nodes every minute would keep its whole history. A node
/// therefore takes a snapshot of the history, and removes the snapshot's deliveries once the cluster has been healthy
/// for `sweepsMin` sweeps. The session may have been at other nodes in between.
struct DeliveryHistoryAging: Sendable {
    /// How many sweeps the history of a session that does not migrate lasts: two sweeps retire its ledger, and two more
    /// delete the history.
    static var sweepsMin: Int { 4 }
    /// How many sweeps a snapshot is kept at most. A session that has not returned by then has ended or stays on
    /// another node.
    static var sweepsMax: Int { 30 }
    /// Histories with no more runs than this fit in one row, and are not worth a snapshot.
    static var runsMin: Int { 64 }

    private var snapshots: [ClientID: (deliveries: NumberRuns, sweep: Int)] = [:]
    private var sweep: Int = 0

    /// - Parameter mayExpire: no node can have had an old copy of a session since the last sweep.
    mutating func beginSweep(mayExpire: Bool) {
        self.sweep += 1
        let oldest: Int = self.sweep - Self.sweepsMax
        self.snapshots = mayExpire ? self.snapshots.filter { $0.value.sweep > oldest } : [:]
    }

    /// Returns the deliveries that the session's history no longer needs.
    ///
    /// - Parameter hasMessages: the queue is not empty, so it may hold a duplicate that only the history identifies.
    mutating func takeExpired(of client: ClientID, history: NumberRuns, hasMessages: Bool) -> NumberRuns? {
        guard let snapshot = self.snapshots[client] else {
            if history.runCount > Self.runsMin { self.snapshots[client] = (deliveries: history, sweep: self.sweep) }
            return nil
        }
        guard self.sweep - snapshot.sweep >= Self.sweepsMin, !hasMessages else { return nil }
        self.snapshots[client] = nil
        return snapshot.deliveries
    }
}
