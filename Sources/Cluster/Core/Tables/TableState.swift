/// A summary of a subscription table or of its replica. Two states of one table that have the same `sequence` must be
/// equal.
package struct TableState: Hashable, Sendable {
    /// The number of changes since the table's node started.
    package var sequence: UInt64
    package var count: UInt64
    package var digest: UInt64

    package init(sequence: UInt64 = 0, count: UInt64 = 0, digest: UInt64 = 0) {
        self.sequence = sequence
        self.count = count
        self.digest = digest
    }
}
