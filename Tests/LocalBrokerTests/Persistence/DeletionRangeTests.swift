import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

struct DeletionRangeTests {
    @Test("deleting many messages in one write removes only their rows, not adjacent rows of any shard or session")
    func deletesOnlyTheNamedRows() async throws {
        var random = SplitMix64(seed: 1)
        var puts: [StorageChange] = []
        var deletions: [StorageChange] = []
        for count in UInt64(1)...1_500 {
            for shard in UInt64(0)...1 {
                let number: UInt64 = count << 6 | shard
                let values: [StoredValue] = [
                    StorageSamples.value(.messages, number), StorageSamples.value(.deliveries, number, of: 1),
                ]
                for value in values {
                    puts.append(.put(value))
                    if shard == 0, random.next() % 8 != 0 { deletions.append(.delete(value.key)) }
                }
                puts.append(.put(StorageSamples.value(.deliveries, number, of: 2)))
            }
        }
        // Both writes are large enough to bypass the change log.
        let writes: [[StorageChange]] = [puts, deletions]
        try await TemporaryDirectory.with { directory in
            let storage = try await SQLiteStorage.open(directory: directory)
            let model = MemoryStorage()
            for changes in writes {
                try await storage.write(changes, isDurable: false)
                try await model.write(changes, isDurable: false)
            }
            for table in [StorageTable.messages, .deliveries] {
                let found: [StoredValue] = try await storage.all(table)
                let expected: [StoredValue] = try await model.all(table)
                #expect(found == expected)
            }
            try await storage.close()
        }
    }
}
