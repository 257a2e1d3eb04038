/// The tables, and the migrations between formats.
enum SQLiteSchema {
    /// Identifies a database file of this broker: "DNLN".
    static let applicationID: Int32 = 0x444e_4c4e

    /// The format that this release writes.
    static var version: Int { self.migrations.count }

    /// The first format whose rows have the present columns.
    private static let oldestReadable: Int = 2
    static let firstWithChecksums: Int = 4

    /// Step n turns format n into n + 1. Format 0 is an empty file.
    private static let migrations: [@Sendable (Database) throws -> Void] = [
        { try $0.execute(sql: Self.tables) },
        { try $0.execute(sql: Self.owedAndSizes) },
        { try $0.execute(sql: ChangeLogTable.definition) },
        { try $0.execute(sql: Self.checksums) },
    ]

    static func isDunlinDatabase(_ database: Database) throws -> Bool {
        try database.integer("PRAGMA application_id") == Int(self.applicationID)
    }

    /// Whether this release can read the database without a migration.
    static func isPresent(_ database: Database) throws -> Bool {
        guard try self.isDunlinDatabase(database), let found = try database.integer("PRAGMA user_version") else {
            return false
        }
        return found >= self.oldestReadable && found <= self.version
    }

    /// Migrates a database to the present format.
    ///
    /// - Throws: `StorageError` if it was written by a later release or by another program.
    static func migrate(_ database: Database, path: String) throws {
        let found = try database.integer("PRAGMA user_version") ?? 0
        let isEmpty = try database.integer("SELECT count(*) FROM sqlite_master") == 0
        let identifier = Int32(truncatingIfNeeded: try database.integer("PRAGMA application_id") ?? 0)
        try Self.validate(SQLiteHeader(applicationID: identifier, version: found, isEmpty: isEmpty), path: path)
        guard found < Self.version else { return }
        try database.inTransaction {
            for step in Self.migrations[found...] { try step(database) }
            try database.execute(
                sql: "PRAGMA application_id = \(Self.applicationID); PRAGMA user_version = \(Self.version)"
            )
        }
    }

    /// - Throws: if the database cannot be migrated by this release.
    static func validate(_ header: SQLiteHeader, path: String) throws(StorageError) {
        guard header.applicationID == Self.applicationID || header.isEmpty else {
            throw .notUsable(path: path, reason: "it contains another program's database")
        }
        guard header.version <= Self.version else {
            throw .newerFormat(path: path, found: header.version, known: Self.version)
        }
    }

    /// Adds row checksums and the commit counter. It rewrites no rows, so it needs almost no space.
    private static let checksums: String =
        StorageTable.allCases.map { "ALTER TABLE \(TableLayout.of($0).name) ADD COLUMN checksum INTEGER;" }.joined()
            + """
            ALTER TABLE change_log ADD COLUMN commits INTEGER NOT NULL DEFAULT 1;
            ALTER TABLE change_log ADD COLUMN lacks_checksums INTEGER NOT NULL DEFAULT 1;
            INSERT OR IGNORE INTO change_log (rowid, generation, lacks_checksums)
            VALUES (1, 0, EXISTS (SELECT 1 FROM setting UNION ALL SELECT 1 FROM session UNION ALL SELECT 1 FROM retained));
            """

    /// Adds how far a subscription's retained messages have been sent, and how large a delivery is.
    private static let owedAndSizes = """
        ALTER TABLE subscription ADD COLUMN retained_from BLOB;
        ALTER TABLE delivery ADD COLUMN size INTEGER NOT NULL DEFAULT 0;
        UPDATE delivery SET size = coalesce((SELECT length(record) FROM message WHERE number = delivery.message), 0);
        """

    private static let tables = """
        CREATE TABLE setting (name TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
        CREATE TABLE session (
            number INTEGER PRIMARY KEY, client_id TEXT NOT NULL, user_name TEXT, expiry_seconds INTEGER NOT NULL,
            disconnected_at INTEGER NOT NULL
        );
        CREATE TABLE subscription (
            session INTEGER NOT NULL, filter BLOB NOT NULL, options INTEGER NOT NULL, identifier INTEGER NOT NULL,
            share INTEGER NOT NULL, PRIMARY KEY (session, filter)
        ) WITHOUT ROWID;
        CREATE TABLE message (number INTEGER PRIMARY KEY, record BLOB NOT NULL);
        CREATE TABLE delivery (
            session INTEGER NOT NULL, message INTEGER NOT NULL, qos INTEGER NOT NULL, packet_id INTEGER NOT NULL,
            is_received INTEGER NOT NULL, retain INTEGER NOT NULL, share INTEGER NOT NULL, identifier INTEGER NOT NULL,
            PRIMARY KEY (session, message)
        ) WITHOUT ROWID;
        CREATE TABLE receipt (
            session INTEGER NOT NULL, packet_id INTEGER NOT NULL, PRIMARY KEY (session, packet_id)
        ) WITHOUT ROWID;
        CREATE TABLE will (
            session INTEGER PRIMARY KEY, record BLOB NOT NULL, expiry_seconds INTEGER, delay_seconds INTEGER NOT NULL,
            due_at INTEGER NOT NULL
        );
        CREATE TABLE retained (topic BLOB PRIMARY KEY, record BLOB NOT NULL, stamp INTEGER NOT NULL);
        """
}
