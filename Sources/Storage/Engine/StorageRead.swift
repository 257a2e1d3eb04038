/// A request for the values of a table that follow a key.
package struct StorageRead: Hashable, Sendable {
    package var table: StorageTable
    /// Nil to start at the beginning.
    package var after: StorageKey?
    /// How many values to read at most. Messages can be large.
    package var limit: Int

    package init(table: StorageTable, after: StorageKey?, limit: Int) {
        self.table = table
        self.after = after
        self.limit = limit
    }
}
