/// Copies the intact rows of a corrupt table into a new database.
///
/// A scan ends at a corrupt page. Keys at doubling distances from both ends of the remaining gap are then tried until one
/// lies in an intact page, and the table is read from there in both directions.
struct TableSalvage {
    private typealias Key = [DatabaseValue]

    /// The keys between two others; nil for an end of the table.
    private struct Gap {
        var low: Key?
        var high: Key?

        func contains(_ key: Key) -> Bool {
            (self.low.map { TableSalvage.precedes($0, key) } ?? true)
                && (self.high.map { TableSalvage.precedes(key, $0) } ?? true)
        }
    }

    private struct Scan {
        var first: Key?
        var last: Key?
        var isComplete: Bool = false
    }

    /// A failure of the new database, which must not be mistaken for the end of a scan.
    private struct TargetFailure: Error {
        let error: any Error
    }

    private static let rowsPerTransaction: Int = 256
    private static let bytesPerTransaction: Int = 1 << 20

    private let table: StorageTable
    private let source: Database
    private let target: Database
    private var rows: [StorageChange] = []
    private var bytes: Int = 0

    init(_ table: StorageTable, from source: Database, to target: Database) {
        self.table = table
        self.source = source
        self.target = target
    }

    /// Retained messages are read by row ID, so that a corrupt index loses none.
    private var keyColumns: [String] { self.table == .retained ? ["rowid"] : TableLayout.of(self.table).keys }

    /// - Throws: only if the new database fails.
    mutating func run() throws {
        let forward: Scan = try self.scan(Gap(), isBackward: false)
        var gaps: [Gap] = []
        if !forward.isComplete {
            let backward: Scan = try self.scan(Gap(low: forward.last), isBackward: true)
            if !backward.isComplete { gaps.append(Gap(low: forward.last, high: backward.last)) }
        }
        while let gap: Gap = gaps.popLast() { gaps += try self.search(gap) }
        try self.flush()
    }

    /// Copies the first intact part of a gap that is found, and returns the gaps on its sides.
    private mutating func search(_ gap: Gap) throws -> [Gap] {
        let above: [Key] = gap.low.map { Self.keys(near: $0, sign: 1) } ?? []
        let below: [Key] = gap.high.map { Self.keys(near: $0, sign: -1) } ?? []
        for probe in above + below where gap.contains(probe) {
            let forward: Scan = try self.scan(Gap(low: probe, high: gap.high), isBackward: false)
            let backward: Scan = try self.scan(Gap(low: gap.low, high: forward.first ?? probe), isBackward: true)
            guard let low: Key = backward.last ?? forward.first, let high: Key = forward.last ?? backward.first else {
                continue
            }
            return [Gap(low: gap.low, high: low), Gap(low: high, high: gap.high)]
        }
        return []
    }

    /// Copies rows until the gap ends or a page cannot be read.
    private mutating func scan(_ gap: Gap, isBackward: Bool) throws -> Scan {
        let layout: TableLayout = TableLayout.of(self.table)
        let (table, source): (StorageTable, Database) = (self.table, self.source)
        let list: String = self.keyColumns.joined(separator: ", ")
        let marks: String = self.keyColumns.map { _ in "?" }.joined(separator: ", ")
        let order: String = self.keyColumns.map { isBackward ? "\($0) DESC" : $0 }.joined(separator: ", ")
        var scan = Scan()
        do {
            var conditions: [String] = ["NOT \(try layout.isCorrupt(in: source))"]
            if gap.low != nil { conditions.append("(\(list)) > (\(marks))") }
            if gap.high != nil { conditions.append("(\(list)) < (\(marks))") }
            let query: String = """
                SELECT \(layout.columns), \(list) FROM \(layout.name) WHERE \(conditions.joined(separator: " AND "))
                ORDER BY \(order)
                """
            try source.forEachRow(query, (gap.low ?? []) + (gap.high ?? [])) { row in
                guard let value: StoredValue = SQLiteRows.value(table, row) else { return }
                let rowID: Int64 = row.integer(layout.columnCount) ?? 0
                let key: Key = table == .retained ? [.integer(rowID)] : SQLiteRows.columns(of: value.key)
                // A corrupt tree can return keys in any order, and the gaps must still shrink.
                if gap.contains(key), scan.last.map({ Self.precedes($0, key) != isBackward }) ?? true {
                    scan.first = scan.first ?? key
                    scan.last = key
                }
                try self.add(value)
            }
            scan.isComplete = true
        } catch let failure as TargetFailure {
            throw failure.error
        } catch is DatabaseError {
            // The caller searches the rest.
        }
        return scan
    }

    private mutating func add(_ value: StoredValue) throws {
        self.rows.append(.put(value))
        if case .message(let message) = value { self.bytes += message.record.count }
        if case .retained(let retained) = value { self.bytes += retained.record.count }
        guard self.rows.count >= Self.rowsPerTransaction || self.bytes >= Self.bytesPerTransaction else { return }
        do {
            try self.flush()
        } catch {
            throw TargetFailure(error: error)
        }
    }

    private mutating func flush() throws {
        let rows: [StorageChange] = exchange(&self.rows, with: [])
        self.bytes = 0
        try self.target.inTransaction { try SQLiteStatements.apply(rows, to: self.target) }
    }

    // MARK: Keys

    /// Returns keys on one side of `key`, at distances that roughly double from each key to the next.
    private static func keys(near key: Key, sign: Int) -> [Key] {
        key.indices.reversed().flatMap { (column: Int) -> [Key] in
            Self.values(near: key[column], sign: sign).map { Array(key[..<column]) + [$0] + key[(column + 1)...] }
        }
    }

    private static func values(near value: DatabaseValue, sign: Int) -> [DatabaseValue] {
        switch value {
        case .null: return []
        case .integer(let number):
            return (0..<63).map { number.addingReportingOverflow(Int64(sign) << $0) }.filter { !$0.overflow }
                .map { .integer($0.partialValue) }
        case .text(let text):
            return Self.strings(near: Array(text.utf8), sign: sign).compactMap { String(validating: $0, as: UTF8.self) }
                .map { .text($0) }
        case .blob(let bytes): return Self.strings(near: bytes, sign: sign).map { .blob($0) }
        }
    }

    private static func strings(near bytes: [UInt8], sign: Int) -> [[UInt8]] {
        bytes.indices.prefix(64).reversed().flatMap { (index: Int) -> [[UInt8]] in
            (0..<8).compactMap { UInt8(exactly: Int(bytes[index]) + sign << $0) }
                .map { (byte: UInt8) -> [UInt8] in Array(bytes[..<index]) + [byte] + bytes[(index + 1)...] }
        }
    }

    private static func precedes(_ first: Key, _ second: Key) -> Bool {
        first.lexicographicallyPrecedes(second) { (left: DatabaseValue, right: DatabaseValue) -> Bool in
            switch (left, right) {
            case (.integer(let left), .integer(let right)): left < right
            case (.text(let left), .text(let right)): left.utf8.lexicographicallyPrecedes(right.utf8)
            case (.blob(let left), .blob(let right)): left.lexicographicallyPrecedes(right)
            default: false
            }
        }
    }
}
