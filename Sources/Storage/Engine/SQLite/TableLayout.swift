/// The columns of a table, and the parts of statements that name them.
struct TableLayout: Sendable {
    private static let settings = TableLayout("setting", keys: ["name"], ["value"])
    private static let sessions = TableLayout(
        "session",
        keys: ["number"],
        ["client_id", "user_name", "expiry_seconds", "disconnected_at"]
    )
    private static let subscriptions = TableLayout(
        "subscription",
        keys: ["session", "filter"],
        ["options", "identifier", "share", "retained_from"]
    )
    private static let messages = TableLayout("message", keys: ["number"], ["record"])
    private static let deliveries = TableLayout(
        "delivery",
        keys: ["session", "message"],
        ["qos", "packet_id", "is_received", "retain", "share", "identifier", "size"]
    )
    private static let receipts = TableLayout("receipt", keys: ["session", "packet_id"], [])
    private static let wills = TableLayout(
        "will",
        keys: ["session"],
        ["record", "expiry_seconds", "delay_seconds", "due_at"]
    )
    private static let retained = TableLayout("retained", keys: ["topic"], ["record", "stamp"])

    let name: String
    let keys: [String]
    /// The number of columns, excluding the checksum column that follows them.
    let columnCount: CInt
    let columns: String

    private init(_ name: String, keys: [String], _ others: [String]) {
        self.name = name
        self.keys = keys
        self.columnCount = CInt(keys.count + others.count)
        self.columns = (keys + others).joined(separator: ", ")
    }

    static func of(_ table: StorageTable) -> TableLayout {
        switch table {
        case .settings: Self.settings
        case .sessions: Self.sessions
        case .subscriptions: Self.subscriptions
        case .messages: Self.messages
        case .deliveries: Self.deliveries
        case .receipts: Self.receipts
        case .wills: Self.wills
        case .retained: Self.retained
        }
    }

    var checksum: String { "row_checksum(\(self.columns))" }

    /// An SQL expression that is true if a row does not match its checksum. It is false for rows of earlier releases,
    /// which have no checksum.
    func isCorrupt(in database: Database) throws -> String {
        try database.hasChecksums ? "coalesce(checksum != \(self.checksum), 0)" : "0"
    }

    /// A query for the columns, followed by `isCorrupt`.
    func select(from database: Database) throws -> String {
        "SELECT \(self.columns), \(try self.isCorrupt(in: database)) FROM \(self.name)"
    }

    /// A statement whose parameters are the columns and the checksum. A retained message replaces only one that is not newer.
    func insert(into database: Database) throws -> String {
        let hasChecksums: Bool = try database.hasChecksums
        let values: String = (1...self.columnCount + (hasChecksums ? 1 : 0)).map { _ in "?" }.joined(separator: ", ")
        guard self.name == Self.retained.name else { return "INSERT OR REPLACE INTO \(self.name) VALUES (\(values))" }
        return """
            INSERT INTO retained VALUES (\(values)) ON CONFLICT (topic) DO UPDATE
            SET record = excluded.record, stamp = excluded.stamp\(hasChecksums ? ", checksum = excluded.checksum" : "")
            WHERE excluded.stamp >= stamp
            """
    }
}
