import TestSupport
import Testing

@testable import DunlinStorage

/// The suite is skipped on a volume that is low on space, because such a volume has no change log.
@Suite("The space of logged deletions", .enabled(if: DiskSpace.volume(at: "/tmp")?.changeLogCapacity != 0))
struct DeletedSpaceTests {
    enum Deletion: CaseIterable {
        case message, retained, retainedThroughStamp, tombstone

        func put(_ number: UInt64) -> StorageChange {
            let record = [UInt8](repeating: 1, count: DeletedSpaceTests.recordBytes)
            return self == .message
                ? .put(.message(Stored.Message(number: number, record: record)))
                : .put(.retained(Stored.Retained(topic: [UInt8(number)], record: record, stamp: 1)))
        }

        func delete(_ number: UInt64) -> StorageChange {
            let topic = [UInt8(number)]
            return switch self {
            case .message: .delete(.message(number))
            case .retained: .delete(.retained(topic: topic))
            case .retainedThroughStamp: .deleteRetained(topic: topic, stamp: 1)
            case .tombstone: .put(.retained(Stored.Retained(topic: topic, record: [], stamp: 2)))
            }
        }
    }

    private static let recordBytes = 100_000

    @Test(
        "deleted data is counted as free database space once its size exceeds the change log's capacity",
        arguments: Deletion.allCases,
        [false, true]
    )
    func freed(deletion: Deletion, isReplica: Bool) async throws {
        try await TemporaryDirectory.with { root in
            let storage = try await SQLiteStorage.open(directory: root + "/data")
            func usedBytes() async throws -> Int {
                if isReplica { return try #require(await storage.pageUse()).used }
                let space = try #require(await storage.maintainReserve())
                return space.database - space.reusable
            }

            try await storage.write([], isDurable: true)
            try await storage.write((1...100).map(deletion.put), isDurable: true)
            let full = try await usedBytes()
            #expect(full > 100 * Self.recordBytes)

            // A small deletion is not worth a checkpoint.
            try await storage.write([deletion.delete(1)], isDurable: true)
            #expect(try await usedBytes() == full)

            for number in UInt64(2)...100 {
                try await storage.write([deletion.delete(number)], isDurable: false)
                let remaining = full - Int(number) * Self.recordBytes
                try #require(await usedBytes() <= remaining + ChangeLogPolicy.capacityMax + 2 * Self.recordBytes)
            }
            try await storage.close()
        }
    }
}
