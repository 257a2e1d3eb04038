/// Prevents a shard's sessions from queueing a redirected message that they already have. A ledger would drop such
/// duplicates before they are sent, but until then they would displace other messages.
struct QueuedIdentities {
    /// The limit on `weight`, which corresponds to 8 MiB. Beyond it, only the ledgers remove duplicates.
    private static let weightMax: Int = 512 << 10

    private var weight: Int = 0

    func contains(_ id: MessageID, in session: Session) -> Bool {
        session.queuedIDs.contains(id) || session.state.hasDelivered(id, hasIdentity: true)
    }

    /// Records the identity of a message. Call it before the message is queued.
    mutating func insert(_ id: MessageID, in session: Session) {
        guard session.phase == .present else { return }
        let before: Int = session.queuedIDs.weight
        if session.state.queue.isEmpty, session.state.queue.tail.count == 0 { session.queuedIDs = NumberRuns() }
        if self.weight < Self.weightMax { session.queuedIDs.insert(id) }
        self.weight += session.queuedIDs.weight - before
    }

    /// Frees the identities of sessions that have ended or no longer have a ledger.
    mutating func sweep(_ sessions: some Sequence<Session>) {
        self.weight = 0
        for session in sessions {
            if !session.state.hasLedger { session.queuedIDs = NumberRuns() }
            self.weight += session.queuedIDs.weight
        }
    }
}
