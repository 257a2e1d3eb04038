package import DunlinStorage
package import NIOCore

/// Rows that were read from storage, encoded for sending. Create it on the storage's task, not on the link loop.
package struct ReplicaPage: Hashable, Sendable {
    /// The keys of all rows that were read, in table order.
    package var keys: [StorageKey]
    /// The table has no further rows.
    package var isLast: Bool
    /// The rows that are replicated.
    package var changes: ByteBuffer

    package init(_ values: [StoredValue], isLast: Bool = false) {
        self.keys = values.map(\.key)
        self.isLast = isLast || values.isEmpty
        self.changes = ReplicatedChanges.encode(values.lazy.map { .put($0) })
    }
}

/// The progress of filling or verifying a replica, which passes through the tables one page at a time.
struct ReplicaCursor: Sendable {
    /// The usual size of a page, in bytes. A limit on rows alone would not bound the size, because records can be long.
    static let pageBytes = 256 << 10
    /// The maximum size of a page, in bytes. One page can be in flight in addition to the batches.
    private static let pageBytesMax = 8 << 20
    /// The number of rows in a table's first page, when their size is not known yet.
    private static let limitFirst = 100

    private var tables: ArraySlice<StorageTable>
    private var after: StorageKey?
    private var limit: Int
    private let limitMax: Int

    init(_ tables: [StorageTable] = ReplicatedChanges.tables, limitMax: Int) {
        self.tables = tables[...]
        self.limitMax = limitMax
        self.limit = min(Self.limitFirst, limitMax)
    }

    /// What to read next; nil at the end of the last table.
    var next: StorageRead? {
        self.tables.first.map { StorageRead(table: $0, after: self.after, limit: self.limit) }
    }

    /// - Parameter written: the bytes written since the previous page. The next page is at least twice as large, or
    ///   else the filling would never catch up with a growing table.
    /// - Parameter target: the size of the next page if little was written.
    mutating func onRead(_ page: ReplicaPage, written: Int = 0, target: Int = ReplicaCursor.pageBytes) {
        guard !page.isLast else {
            self.tables = self.tables.dropFirst()
            self.after = nil
            self.limit = min(Self.limitFirst, self.limitMax)
            return
        }
        self.after = page.keys.last
        let bytes = min(max(target, 2 * written), Self.pageBytesMax)
        let fitting = bytes * page.keys.count / max(page.changes.readableBytes, 1)
        let limitMax = self.limitMax * max(bytes, Self.pageBytes) / Self.pageBytes
        self.limit = max(1, min(fitting, self.limit * 2, limitMax))
    }
}
