/// One run of `StorageRules.check`. It writes values to a storage and records each violated rule.
struct StorageConformanceRun {
    /// Ends the check of a rule. The reason has already been recorded.
    private struct Stop: Error {}

    /// How many values are read or deleted at a time.
    private static let pageCount = 1000

    private(set) var storage: any Storage
    private(set) var broken: [String] = []
    /// Whether the remaining checks are skipped, because the storage has values that cannot or must not be deleted.
    private var isOver = false

    init(_ storage: any Storage) {
        self.storage = storage
    }

    mutating func note(_ sentence: String) {
        if !self.broken.contains(sentence) { self.broken.append(sentence) }
    }

    // MARK: Rules

    /// Verifies that the storage is empty, so that no existing data is deleted. Each rule is then checked in an empty
    /// storage.
    mutating func begin() async {
        for table in StorageTable.allCases {
            do {
                guard try await self.read(table, limit: 1).isEmpty else {
                    self.note(
                        """
                        the storage must be empty when the check begins; use a new one, because the check deletes \
                        all its contents
                        """
                    )
                    self.isOver = true
                    return
                }
            } catch {
                self.isOver = true
                return
            }
        }
    }

    mutating func check(_ rule: (inout StorageConformanceRun) async throws -> Void) async {
        guard !self.isOver else { return }
        do {
            try await rule(&self)
        } catch {
            // The violation has already been recorded.
        }
        await self.clear()
    }

    /// Deletes everything.
    private mutating func clear() async {
        do {
            for table in StorageTable.allCases { try await self.clear(table) }
        } catch {
            self.note("`delete` must be able to delete every value; some remain, so the remaining checks were skipped")
            self.isOver = true
        }
    }

    private mutating func clear(_ table: StorageTable) async throws {
        var last: StorageKey?
        while true {
            let keys = try await self.read(table, limit: Self.pageCount).map(\.key)
            guard let first = keys.first else { return }
            guard first != last else { throw Stop() }
            last = first
            try await self.write(Set(keys).map { .delete($0) }, "deletions")
        }
    }

    /// Closes the storage and opens it again.
    mutating func reopen(_ open: () async throws -> any Storage) async throws {
        await self.close()
        do {
            self.storage = try await open()
        } catch {
            self.note("reopening the storage after `close` must succeed, but threw: \(error)")
            self.isOver = true
            throw Stop()
        }
    }

    func close() async {
        // The storage is not used again, even if closing throws.
        try? await self.storage.close()
    }

    // MARK: Calls

    /// - Parameter kind: describes the changes in a failure report.
    mutating func write(_ changes: [StorageChange], isDurable: Bool = false, _ kind: String) async throws {
        do {
            try await self.storage.write(changes, isDurable: isDurable)
        } catch {
            self.note("`write` must accept \(kind), but threw: \(error)")
            throw Stop()
        }
    }

    mutating func read(
        _ table: StorageTable,
        after key: StorageKey? = nil,
        limit: Int
    ) async throws -> [StoredValue] {
        do {
            return try await self.storage.read(table, after: key, limit: limit)
        } catch {
            self.note("`read` must return the values of `.\(table)`, but threw: \(error)")
            throw Stop()
        }
    }

    mutating func messages(_ numbers: [UInt64]) async throws -> [Stored.Message] {
        do {
            return try await self.storage.messages(numbers)
        } catch {
            self.note("`messages` must accept \(numbers.count) numbers at a time, but threw: \(error)")
            throw Stop()
        }
    }

    /// All values of a table. Terminates even if the storage fails to continue after a key.
    mutating func all(_ table: StorageTable) async throws -> [StoredValue] {
        var all: [StoredValue] = []
        var keys: Set<StorageKey> = []
        while true {
            let page = try await self.read(table, after: all.last?.key, limit: Self.pageCount)
            guard let first = page.first, !keys.contains(first.key) else { return all }
            keys.formUnion(page.lazy.map(\.key))
            all += page
        }
    }

    // MARK: Comparing

    /// Checks that a table has exactly these values, in any order. Otherwise, records the rule with the first
    /// difference.
    @discardableResult
    mutating func expect(_ wanted: [StoredValue], in table: StorageTable, _ rule: String) async throws -> Bool {
        guard let difference = Self.difference(try await self.all(table), wanted) else { return true }
        self.note("\(rule): \(difference)")
        return false
    }

    private static func difference(_ found: [StoredValue], _ wanted: [StoredValue]) -> String? {
        for value in wanted {
            guard let other = found.first(where: { $0.key == value.key }) else {
                return "\(value.key.logText) was missing"
            }
            if value != other { return "in \(value.key.logText), \(Self.changedField(value, other))" }
        }
        let keys = Set(wanted.lazy.map(\.key))
        if let other = found.first(where: { !keys.contains($0.key) }) {
            return "\(other.key.logText) was unexpectedly present"
        }
        return found.count == wanted.count ? nil : "found \(found.count) values, expected \(wanted.count)"
    }

    /// The first field in which two values of a table differ.
    private static func changedField(_ wanted: StoredValue, _ found: StoredValue) -> String {
        for (field, other) in zip(Self.fields(wanted), Self.fields(found)) where field != other {
            return """
                `\(field.name)` was written as \(Self.shortened(field.value)) but read as \
                \(Self.shortened(other.value))
                """
        }
        return "a field changed between writing and reading"
    }

    private struct Field: Equatable {
        var name: String
        var value: String
    }

    private static func fields(_ value: StoredValue) -> [Field] {
        Mirror(reflecting: value).children.flatMap { record in
            Mirror(reflecting: record.value).children.map { Field(name: $0.label ?? "", value: "\($0.value)") }
        }
    }

    fileprivate static func shortened(_ text: String) -> String { text.count > 60 ? text.prefix(60) + "…" : text }
}

extension StorageKey {
    /// A description of the key for failure reports.
    fileprivate var logText: String {
        switch self {
        case .setting(let name): "setting '\(name)'"
        case .session(let number): "session \(number)"
        case .subscription(let session, let filter): "the subscription of session \(session) to '\(Self.text(filter))'"
        case .message(let number): "message \(number)"
        case .delivery(let session, let message): "the delivery of message \(message) to session \(session)"
        case .receipt(let session, let packetID): "receipt \(packetID) of session \(session)"
        case .will(let session): "the will of session \(session)"
        case .retained(let topic): "the retained message of '\(Self.text(topic))'"
        }
    }

    private static func text(_ bytes: [UInt8]) -> String {
        StorageConformanceRun.shortened(String(decoding: bytes, as: UTF8.self))
    }
}
