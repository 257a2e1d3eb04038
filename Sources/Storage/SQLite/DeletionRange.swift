/// Deletions of consecutive messages, or of a session's deliveries of consecutive messages.
///
/// A draining queue produces long ranges. One statement for each saves a tree search per row.
struct DeletionRange {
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
        guard next.session == self.session, self.last < .max, next.first == self.last + 1 else { return false }
        self.last = next.last
        return true
    }

    func apply(to database: Database) throws {
        let bounds: [DatabaseValue] = [self.first.stored, self.last.stored]
        guard let session else { return try database.run("DELETE FROM message WHERE number BETWEEN ? AND ?", bounds) }
        try database.run(
            "DELETE FROM delivery WHERE message BETWEEN ? AND ? AND session = ?",
            bounds + [session.stored]
        )
    }
}
