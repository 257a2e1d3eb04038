/// Looks for corruption in a whole database: in SQLite's trees, and then in the contents of the rows.
enum DatabaseCheck {
    /// - Parameter time: after this, the check ends without a finding; nil for no limit.
    /// - Throws: `DatabaseError`, of kind `damaged` if there is a finding.
    static func run(on database: Database, within time: Duration?) throws {
        do {
            try Self.attempt(database, within: time)
        } catch is DatabaseError {
            // SQLite also reports a read that fails just once as corruption.
            try Self.attempt(database, within: time)
        }
    }

    private static func attempt(_ database: Database, within time: Duration?) throws {
        guard let time else { return try Self.check(database) }
        do {
            try database.within(time) { try Self.check(database) }
        } catch let error as DatabaseError where error.kind == .interrupted {
            // Rows are also verified whenever they are read.
        }
    }

    private static func check(_ database: Database) throws {
        let result: String? = try database.text("PRAGMA integrity_check(1)")
        guard result == "ok" else { throw DatabaseError.damage(result ?? "the integrity check returned no result") }
        guard try database.hasChecksums else { return }
        for table in StorageTable.allCases.map(TableLayout.of) {
            let query: String = "SELECT 1 FROM \(table.name) WHERE \(try table.isCorrupt(in: database)) LIMIT 1"
            guard try database.integer(query) == nil else {
                throw DatabaseError.damage("corrupt row in table \(table.name)")
            }
        }
    }
}
