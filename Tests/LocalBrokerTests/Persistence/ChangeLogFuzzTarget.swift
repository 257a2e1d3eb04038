import TestSupport
import Testing

@testable import DunlinStorage

/// An input is read as a log file, and also as the changes of one record, because a fuzzer cannot produce valid
/// checksums.
@Suite("Fuzz target for the change log")
struct ChangeLogFuzzTarget: FuzzTarget {
    private static let generation: UInt64 = 1 << 63 | 7

    @Test("the change log fuzz target passes on its seeds and regression inputs")
    func corpus() throws { try Self.checkCorpus() }

    static func seeds() throws -> [[UInt8]] {
        let values = StorageTable.allCases.map { StorageSamples.value($0, 1) }
        let puts: [StorageChange] = values.map { .put($0) }
        var deletions: [StorageChange] = values.map { .delete($0.key) }
        deletions += [.deleteSession(1), .deleteRetained(topic: Array("topic/1".utf8), stamp: 2)]
        let first = Self.record(puts)
        let second = Self.record(deletions, at: first.count)
        return [first, second].map { Array($0.dropFirst(ChangeRecord.headerBytes)) } + [first + second]
    }

    /// Encodes the changes as one record, without the end marker.
    private static func record(_ changes: [StorageChange], at offset: Int = 0) -> [UInt8] {
        ChangeRecord.encode(changes, generation: Self.generation, at: offset, followsSync: true)
            .dropLast(ChangeRecord.headerBytes)
    }

    static func run(_ input: [UInt8]) throws -> Bool {
        let changes = ChangeDecoder.decode(input[...]) ?? Self.replay(input)
        guard !changes.isEmpty else { return false }
        let record = Self.record(changes)
        try Self.require(Self.replay(record) == changes, "a round trip alters the changes")
        try Self.require(Self.replay(record.dropLast()).isEmpty, "a torn record is replayed")
        var recovered = ChangeOverlay()
        recovered.add(changes)
        var applied = ChangeOverlay()
        for batch in recovered.batches { applied.add(batch) }
        for table in StorageTable.allCases {
            let rows = [recovered, applied].map { $0.read(table, after: nil, limit: input.count) { _, _ in [] } }
            try Self.require(rows[0] == rows[1], "a checkpoint alters the \(table)")
        }
        return true
    }

    private static func replay(_ log: [UInt8]) -> [StorageChange] {
        let format3 = ChangeLogReplay(log, generation: 7).writes
        return (format3 + ChangeLogReplay(log, generation: Self.generation, commits: 1).writes).flatMap { $0 }
    }
}
