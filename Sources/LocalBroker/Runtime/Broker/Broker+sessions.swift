/// Loads the sessions of an earlier process, which another node may have adopted in a failover.
extension Broker {
    /// The boot epoch of the last process that had the stored sessions; 0 for none.
    package var lastBootEpoch: UInt64 {
        guard let storage: BrokerStorage = self.storage?.host else { return 0 }
        if let (stored, announced) = storage.membership.renumbering, stored == storage.lastBootEpoch {
            return announced
        }
        return storage.lastBootEpoch
    }

    /// Loads the stored sessions. Call it once, before there are peers, if `make` has not done so.
    ///
    /// - Parameters:
    ///   - taken: the last batch of the replica that another node has promoted; nil if none has. If that replica was
    ///     complete, the stored sessions are discarded here.
    ///   - mayBeStale: whether the promoted replica may lack acknowledged writes. If so, the replica counts as complete
    ///     only if it has every batch that is stored here.
    /// - Returns: the number of discarded sessions.
    /// - Throws: `BrokerError` if the sessions cannot be read.
    package func loadSessions(taken: UInt64?, mayBeStale: Bool = false) async throws -> Int {
        guard let storage = self.storage?.host else { return 0 }
        defer { storage.writer.release() }
        let needed = storage.lastPosition.map { mayBeStale ? $0.number : $0.acknowledged }
        let areGone = if let taken, let needed { taken >= needed } else { false }
        return try await storage.loadSessions(
            into: self.shards,
            self.shared,
            areAdopted: areGone,
            hasPromotedReplica: taken != nil && !areGone
        )
    }
}
