/// Deletions of one shard's consecutive messages, or of a session's deliveries of them.
///
/// A draining queue produces long ranges. Deleting a whole range with one statement saves a tree search per row.
struct DeletionRange {
    /// The low six bits of a message number identify its shard.
    private static let step: Int64 = 64

    /// Nil for rows of the message table.
    private let session: UInt64?
    private let first: Int64
    private var last: Int64

    /// Returns nil for any other kind of change.
    init?(_ change: StorageChange) {
        switch change {
        case .delete(.message(let number)):
            self.session = nil
            self.first = Int64(bitPattern: number)
        case .delete(.delivery(let session, let message)):
            self.session = session
            self.first = Int64(bitPattern: message)
        default:
            return nil
        }
        self.last = self.first
    }

    /// Adds a range if it directly follows this one.
    mutating func extend(with next: DeletionRange) -> Bool {
        guard next.session == self.session, next.first > self.last, next.first == self.last &+ Self.step else {
            return false
        }
        self.last = next.last
        return true
    }

    func apply(to database: Database) throws {
        let bounds: [DatabaseValue] = [self.first.stored, self.last.stored, Self.step.stored]
        if let session {
            try database.run(
                "DELETE FROM delivery WHERE message BETWEEN ?1 AND ?2 AND (message - ?1) % ?3 = 0 AND session = ?4",
                bounds + [session.stored]
            )
        } else {
            try database.run("DELETE FROM message WHERE number BETWEEN ?1 AND ?2 AND (number - ?1) % ?3 = 0", bounds)
        }
    }
}
