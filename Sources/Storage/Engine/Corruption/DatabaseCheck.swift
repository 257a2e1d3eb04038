/// Looks for corruption in a whole database.
enum DatabaseCheck {
    /// The size of the largest database that is checked at startup. A larger one would delay the start, because SQLite
    /// before 3.41 cannot interrupt the check of its B-trees.
    private static let startupBytesMax: Int = 8 << 20

    /// Checks a small database completely. A large one is left to `BackgroundCheck`.
    ///
    /// - Returns: whether all rows have been verified.
    /// - Throws: `DatabaseError`, of kind `corrupt` if corruption is found.
    static func runAtStartup(on database: Database, within time: Duration) throws -> Bool {
        // No row checksum covers these columns, so without this query a corrupt column name would be noticed only when
        // writes fail.
        if try database.hasChecksums {
            _ = try database.integer("SELECT generation, is_partly_applied, commits, lacks_checksums FROM change_log")
        }
        guard try database.usedBytes <= Self.startupBytesMax else { return false }
        let deadline: ContinuousClock.Instant = .now + time
        return try Self.run(on: database) { .now >= deadline }
    }

    /// - Returns: false if `shouldStop` has ended the check.
    /// - Throws: `DatabaseError`, of kind `corrupt` if corruption is found.
    @discardableResult
    static func run(
        on database: Database,
        verifiesRows: Bool = true,
        until shouldStop: @escaping () -> Bool = { false }
    ) throws -> Bool {
        do {
            try database.until(shouldStop) {
                do {
                    try Self.check(database, verifiesRows: verifiesRows)
                } catch let error as DatabaseError where error.kind != .interrupted {
                    // SQLite also reports a transient read error as corruption, so the check is repeated once.
                    try Self.check(database, verifiesRows: verifiesRows)
                }
            }
            return true
        } catch let error as DatabaseError where error.kind == .interrupted {
            return false
        }
    }

    private static func check(_ database: Database, verifiesRows: Bool) throws {
        let result: String? = try database.text(verifiesRows ? "PRAGMA integrity_check(1)" : "PRAGMA quick_check(1)")
        guard result == "ok" else { throw DatabaseError.corruption(result ?? "the integrity check returned no result") }
        guard verifiesRows, try database.hasChecksums else { return }
        for table in StorageTable.allCases.map(TableLayout.of) {
            let query: String = "SELECT 1 FROM \(table.name) WHERE \(try table.isCorrupt(in: database)) LIMIT 1"
            guard try database.integer(query) == nil else {
                throw DatabaseError.corruption("corrupt row in table \(table.name)")
            }
        }
    }
}
