package import DunlinStorage
package import NIOCore

/// Values that were read, ready to be sent. Make it where the storage is read, not on the link loop.
package struct CopyPage: Hashable, Sendable {
    /// Of all values that were read, in the order of the table.
    package var keys: [StorageKey]
    /// The table had no more.
    package var isLast: Bool
    /// The values that are copied.
    package var changes: ByteBuffer

    package init(_ values: [StoredValue], isLast: Bool = false) {
        self.keys = values.map(\.key)
        self.isLast = isLast || values.isEmpty
        self.changes = CopiedChanges.encode(values.lazy.map { .put($0) })
    }
}

/// Where the filling or the comparison of a copy is: goes through tables, a page at a time.
struct CopyCursor: Sendable {
    /// A page has about this size, as records can be long.
    static let pageBytes = 256 << 10
    /// So much may be on its way besides what is written.
    private static let pageBytesMax = 8 << 20
    /// Nothing is known yet of the size of a table's values.
    private static let limitFirst = 100

    private var tables: ArraySlice<StorageTable>
    private var after: StorageKey?
    private var limit: Int
    private let limitMax: Int

    init(_ tables: [StorageTable] = CopiedChanges.tables, limitMax: Int) {
        self.tables = tables[...]
        self.limitMax = limitMax
        self.limit = min(Self.limitFirst, limitMax)
    }

    /// What to read next; nil at the end of the last table.
    var next: StorageRead? {
        self.tables.first.map { StorageRead(table: $0, after: self.after, limit: self.limit) }
    }

    /// - Parameter written: the bytes that were written since the page before. The next page is at least twice as large:
    ///   otherwise a table that grows would never be done.
    /// - Parameter target: the size of the next page if little was written.
    mutating func onRead(_ page: CopyPage, written: Int = 0, target: Int = CopyCursor.pageBytes) {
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
