extension Storage {
    /// Reads a whole table in order, with at most `limit` values in memory.
    package func forEachPage(
        of table: StorageTable,
        limit: Int = 1_000,
        _ body: ([StoredValue]) async throws -> Void
    ) async throws {
        var key: StorageKey?
        while case let page = try await self.read(table, after: key, limit: limit), let last: StoredValue = page.last {
            try await body(page)
            key = last.key
        }
    }
}
