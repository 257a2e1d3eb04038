/// The database's side of the change log.
///
/// The table `change_log` names the generation of the records that continue the database. It changes with every commit,
/// so a log never matches another database or another state of the same one. Generation 0
/// means that the tables are complete.
enum ChangeLogTable {
    static let definition: String = """
        CREATE TABLE IF NOT EXISTS change_log (
            generation INTEGER NOT NULL, is_partly_applied INTEGER NOT NULL DEFAULT 0
        )
        """
    private static let firstFormat: Int = 3
    /// Deliveries have no index by message, so their highest message number is determined only for a small table.
    private static let scannedDeliveriesMax: Int = 2048

    static func generation(of database: Database) throws -> UInt64 {
        let format: Int = try database.integer("PRAGMA user_version") ?? 0
        guard format >= Self.firstFormat else { return 0 }
        return try database.integer("SELECT generation FROM change_log").map { UInt64(stored: Int64($0)) } ?? 0
    }

    /// How many commits have changed the generation, plus one; 0 in a backup, and in the formats of earlier releases.
    static func commits(of database: Database) throws -> UInt64 {
        guard try database.hasChecksums else { return 0 }
        return UInt64(clamping: try database.integer("SELECT commits FROM change_log") ?? 0)
    }

    static func setGeneration(_ generation: UInt64, commits: UInt64, of database: Database) throws {
        guard try database.hasChecksums else {
            return try database.run("UPDATE change_log SET generation = ?, is_partly_applied = 0", [generation.stored])
        }
        try database.run(
            "UPDATE change_log SET generation = ?, is_partly_applied = 0, commits = ?",
            [generation.stored, commits.stored]
        )
    }

    /// Records that the tables contain changes of the current generation. Replaying only a prefix of its log would then
    /// overwrite newer rows. The next generation clears the mark.
    static func markPartlyApplied(_ database: Database) throws {
        try database.run("UPDATE change_log SET is_partly_applied = 1 WHERE is_partly_applied = 0", [])
    }

    static func isPartlyApplied(_ database: Database) throws -> Bool {
        try Self.generation(of: database) != 0 && database.integer("SELECT is_partly_applied FROM change_log") == 1
    }

    /// Reads the upper bounds of the message numbers in the tables. A bound that cannot be read stays unlimited, which
    /// is always safe.
    static func bounds(of database: Database) -> ChangeOverlay.Bounds {
        var bounds: ChangeOverlay.Bounds = ChangeOverlay.Bounds()
        try? database.forEachRow("SELECT max(number) FROM message") { bounds.messages = $0.integer(0) ?? Int64.min }
        try? database.forEachRow(
            "SELECT count(*), max(message) FROM (SELECT message FROM delivery LIMIT ?)",
            [Self.scannedDeliveriesMax.stored]
        ) { row in
            guard let count: Int = row.integer(0), count < Self.scannedDeliveriesMax else { return }
            bounds.deliveries = row.integer(1) ?? Int64.min
        }
        return bounds
    }

    /// The size of a message or a retained message in the tables; 0 if it has no readable row. SQLite takes the size
    /// from the row's header, without reading the record.
    static func recordBytes(of key: StorageKey, in database: Database) -> Int {
        var bytes: Int = 0
        let read: (Row) -> Void = { bytes = $0.integer(0) ?? 0 }
        switch key {
        case .message(let number):
            try? database.forEachRow("SELECT length(record) FROM message WHERE number = ?", [number.stored], read)
        case .retained(let topic):
            try? database.forEachRow("SELECT length(record) FROM retained WHERE topic = ?", [topic.stored], read)
        default: break
        }
        return bytes
    }

    /// Combines logged writes without changing the database.
    static func overlay(of writes: [[StorageChange]], over database: Database) -> ChangeOverlay {
        var overlay: ChangeOverlay = ChangeOverlay()
        if !writes.isEmpty { overlay.bounds = Self.bounds(of: database) }
        for changes in writes { overlay.add(changes) }
        return overlay
    }

    /// Applies logged writes to a copy of their database, which then ignores any log.
    static func fold(_ writes: [[StorageChange]], into copy: Database) throws {
        guard try copy.integer("PRAGMA user_version") ?? 0 >= Self.firstFormat else { return }
        let overlay: ChangeOverlay = Self.overlay(of: writes, over: copy)
        try copy.inTransaction {
            for batch in overlay.batches { try SQLiteStatements.apply(batch, to: copy) }
            try Self.setGeneration(0, commits: 0, of: copy)
        }
    }
}
