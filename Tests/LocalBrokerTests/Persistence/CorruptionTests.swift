import Foundation
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("Corruption of the database")
struct CorruptionTests {
    private static let mark = StoredValue.setting(Stored.Setting(name: Stored.Setting.incompleteMarkName, value: "1"))

    private func fill(_ directory: String, _ values: [StoredValue], thenRun sql: String? = nil) async throws {
        let storage = try await SQLiteStorage.open(directory: directory)
        try await storage.write(values.map { .put($0) }, isDurable: true)
        try await storage.close()
        if let sql { try Database(path: directory + "/" + SQLiteStorage.fileName).execute(sql: sql) }
    }

    private func open(_ directory: String) async throws -> SQLiteStorage {
        try await SQLiteStorage.open(directory: directory, checkTime: .seconds(3_600))
    }

    private func queue(of count: UInt64) -> [StoredValue] {
        (1...count).flatMap { number -> [StoredValue] in
            let record = Array("<\(number)>".utf8) + [UInt8](repeating: 120, count: 200)
            return [
                .message(Stored.Message(number: number * 64, record: record)), .delivery(.test(message: number * 64)),
            ]
        }
    }

    @Test(
        "corruption of any database column is detected, and only the affected row is lost",
        arguments: StorageTable.allCases
    )
    func alteredColumn(table: StorageTable) async throws {
        let layout = TableLayout.of(table)
        let kept = StoredValue.retained("intact", "x", stamp: 1)
        for column in layout.columns.split(separator: ", ") {
            try await TemporaryDirectory.with { directory in
                let altered = "CASE typeof(\(column)) WHEN 'integer' THEN \(column) + 1 ELSE 'altered' END"
                let spared = table == .retained ? "WHERE record != x'78'" : ""
                try await self.fill(
                    directory,
                    [StorageSamples.value(table, 1), kept],
                    thenRun: "UPDATE \(layout.name) SET \(column) = \(altered) \(spared)"
                )
                let storage = try await self.open(directory)
                #expect(storage.corruption?.reason == "corrupt row in table \(layout.name)", "\(column)")
                #expect(storage.corruption?.recoveredValues == 1)
                #expect(try await storage.all(.retained) == [kept])
                #expect(try await storage.all(.settings) == [Self.mark])
                try await storage.close()
            }
        }
    }

    @Test("a background check ends when the write-ahead log outgrows the volume", arguments: [false, true])
    func growingLog(grows: Bool) async throws {
        try await TemporaryDirectory.with { directory in
            try await self.fill(directory, self.queue(of: 2_000))
            let storage = try await self.open(directory)
            let free = try #require(DiskSpace.volume(at: directory)).free
            let log = directory + "/" + SQLiteStorage.fileName + "-wal"
            let size = FileCopy.size(of: log)
            var steps = 0
            let error = BackgroundCheck(directory: directory).run {
                steps += 1
                // The file is sparse, so it takes no space.
                if grows, steps == 3 { #expect(truncate(log, size + free / 2) == 0) }
                return false
            }
            #expect(error == nil)
            #expect(grows ? steps == 3 : steps > 10)
            #expect(truncate(log, size) == 0)
            try await storage.close()
        }
    }

    @Test("reading a row that was corrupted while the database is open fails, and the next start removes the row")
    func alteredLater() async throws {
        try await TemporaryDirectory.with { directory in
            try await self.fill(directory, self.queue(of: 3))
            let storage = try await self.open(directory)
            try await storage.inDatabase { try $0.execute(sql: "UPDATE message SET record = x'00' WHERE number = 128") }
            #expect(try await storage.messages([64]).count == 1)
            #expect(storage.health == .working)
            await #expect(throws: StorageError.self) { try await storage.messages([128]) }
            #expect(storage.health == .corrupt(reason: "corrupt row in table message"))
            try await storage.close()
            let repaired = try await SQLiteStorage.open(directory: directory, checkTime: .zero)
            #expect(try await repaired.all(.messages).map(\.key) == [.message(64), .message(192)])
            #expect(try await repaired.all(.deliveries).count == 2)
            try await repaired.close()
            #expect(!SQLiteStorage.needsRepair(directory: directory))
        }
    }

    @Test(
        "if database pages are zeroed, only the rows in those pages are lost",
        arguments: [StorageTable.messages, .retained, .settings, .subscriptions].flatMap { table in
            // Settings are tested with only one corrupt page at an end of the table. Their text keys are too sparse for
            // the salvage to find the rows between that page and a second corrupt page.
            let ends = table == .settings ? [[1], [2_000]] : [[1, 1_000], [1_000, 2_000]]
            return ([[200, 900, 1_800], [540, 640]] + ends).map { ($0, table) }
        }
    )
    func zeroedPages(numbers: [Int], table: StorageTable) async throws {
        let padding = String(repeating: "x", count: 200)
        let values = (1...2_000).map { (number: Int) -> StoredValue in
            let (name, text) = ("key/\(10_000 + number)", "<\(number)>\(padding)")
            return switch table {
            case .retained: .retained(name, text, stamp: 1)
            case .settings: .setting(Stored.Setting(name: name, value: text))
            default:
                .subscription(
                    Stored.Subscription(
                        session: UInt64(number / 300 + 1),
                        filter: Array((name + text).utf8),
                        options: 0,
                        identifier: 0,
                        share: 0
                    )
                )
            }
        }
        try await TemporaryDirectory.with { directory in
            try await self.fill(directory, table == .messages ? self.queue(of: 2_000) : values)
            let url = URL(fileURLWithPath: directory + "/" + SQLiteStorage.fileName)
            var file = try Data(contentsOf: url)
            let leaves = stride(from: 4_096, to: file.count, by: 4_096).filter { [10, 13].contains(file[$0]) }
            for number in numbers {
                let text = Data("<\(number)>".utf8)
                for page in leaves where file.range(of: text, in: page..<(page + 4_096)) != nil {
                    file.resetBytes(in: page..<(page + 4_096))
                }
            }
            try file.write(to: url)
            let storage = try await self.open(directory)
            let count = try await storage.all(table).count { $0 != Self.mark }
            // A page has fewer than 20 of these rows.
            #expect(count < 2_000 && count >= 2_000 - 20 * numbers.count)
            try await storage.close()
        }
    }

    @Test("a database that is too large to be verified at startup is checked in the background")
    func background() async throws {
        try await TemporaryDirectory.with { directory in
            let large = StoredValue.retained("large", String(repeating: "x", count: 9 << 20), stamp: 1)
            try await self.fill(directory, self.queue(of: 1) + [large], thenRun: "UPDATE message SET record = x'00'")
            let storage = try await self.open(directory)
            #expect(!storage.isVerified && storage.corruption == nil)
            storage.checkInBackground()
            #expect(try await eventually { storage.health == .corrupt(reason: "corrupt row in table message") })
            try await storage.close()
            #expect(SQLiteStorage.needsRepair(directory: directory))
        }
    }

    @Test("a database scrub detects a row that was altered after opening, and finds nothing in an intact database")
    func scrub() async throws {
        try await TemporaryDirectory.with { directory in
            let storage = try await self.open(directory)
            for value in self.queue(of: 3) { try await storage.write([.put(value)], isDurable: false) }
            try await storage.scrub { Issue.record("\($0)") }
            #expect(storage.health == .working)
            try await storage.inDatabase { try $0.execute(sql: "UPDATE message SET record = x'00' WHERE number = 192") }
            try await storage.scrub { Issue.record("\($0)") }
            #expect(storage.health == .corrupt(reason: "corrupt row in table message"))
            try await storage.close()
        }
    }

    @Test("the pause between database integrity checks grows to a day, and grows faster if the checks take long")
    func schedule() {
        for (duration, pauses) in [
            (0, [30, 120, 480, 1_920, 7_680, 30_720, 86_400, 86_400]), (600, [30, 30_000, 86_400]),
        ] {
            var schedule = ScrubSchedule()
            for pause in pauses {
                #expect(schedule.pause == .seconds(pause))
                schedule.onScrubbed(taking: .seconds(duration))
            }
        }
    }

    @Test("after repeated database repairs, only the last corrupt file is kept")
    func boundedCopies() async throws {
        try await TemporaryDirectory.with { directory in
            for _ in 0..<3 {
                try await self.fill(directory, self.queue(of: 1), thenRun: "UPDATE message SET record = x'00'")
                try await self.open(directory).close()
            }
            #expect(
                try FileManager.default.contentsOfDirectory(atPath: directory).count { $0.contains("damaged") } == 1
            )
        }
    }

    @Test("the database migration from format 3 adds checksums to all rows except messages and deliveries")
    func migration() async throws {
        try await TemporaryDirectory.with { directory in
            let format3 = "DROP TABLE change_log; \(ChangeLogTable.definition); PRAGMA user_version = 3"
            let values = StorageTable.allCases.map { StorageSamples.value($0, 1) }
            try await self.fill(directory, values, thenRun: dropChecksums + format3)
            let storage = try await self.open(directory)
            for (table, value) in zip(StorageTable.allCases, values) {
                #expect(try await storage.all(table) == [value])
                let query = "SELECT count(checksum) FROM \(TableLayout.of(table).name)"
                let count = try await storage.inDatabase { try $0.integer(query) }
                #expect(count == ([.messages, .deliveries].contains(table) ? 0 : 1))
            }
            try await storage.close()
        }
    }

    @Test("the checksum of a known row has the expected value, whether it is computed in SQL or in Swift")
    func format() async throws {
        try await TemporaryDirectory.with { directory in
            let database = try Database(path: directory + "/empty.db")
            let checksum = try database.integer("SELECT row_checksum(7, 'a topic name', x'0102', NULL)")
            #expect(checksum == Int(RowChecksum.of([.integer(7), .text("a topic name"), .blob([1, 2]), .null])))
            #expect(checksum == -1_113_520_285)
        }
    }
}

@Suite("Storage health")
struct HealthTrackerTests {
    private let start = ContinuousClock.now

    @Test("storage counts as failing when a call has blocked for 10 s, plus an allowance for the size of the write")
    func blocked() {
        var tracker = HealthTracker()
        tracker.onCallStarted(bytes: 100, now: self.start)
        #expect(tracker.health(at: self.start + .seconds(9)) == .working)
        let failing = StorageHealth.failing(reason: "the disk does not respond", duration: .seconds(10))
        #expect(tracker.health(at: self.start + .seconds(10)) == failing)
        tracker.onCallStarted(bytes: 60 << 20, now: self.start)
        #expect(tracker.health(at: self.start + .seconds(69)) == .working)
        #expect(tracker.health(at: self.start + .seconds(70)) == failing)
        tracker.onCallEnded()
        #expect(tracker.health(at: self.start + .seconds(70)) == .working)
    }

    @Test("storage counts as failing from an operation's first failure until the same operation succeeds")
    func fault() {
        var tracker = HealthTracker()
        tracker.onFailure(.checkpoint, reason: "first", now: self.start)
        tracker.onFailure(.checkpoint, reason: "last", now: self.start + .seconds(1))
        tracker.onSuccess(.write)
        #expect(tracker.health(at: self.start + .seconds(20)) == .failing(reason: "last", duration: .seconds(20)))
        tracker.onSuccess(.checkpoint)
        #expect(tracker.health(at: self.start + .seconds(20)) == .working)
    }

    @Test("storage counts as working again a few seconds after a single failed read")
    func read() {
        var tracker = HealthTracker()
        tracker.onFailure(.read, reason: "error", now: self.start)
        #expect(tracker.health(at: self.start + .seconds(2)) != .working)
        #expect(tracker.health(at: self.start + .seconds(6)) == .working)
    }
}
