import Testing

@testable import DunlinStorage

@Suite("Change log records")
struct ChangeRecordTests {
    private static let writes: [[StorageChange]] = [
        [.put(.retained("a", "first", stamp: 1))],
        [.put(.delivery(.test(message: 300, size: 9))), .deleteSession(4)],
        [.put(.retained("b", "third", stamp: 2)), .delete(.message(7))],
    ]

    private func records(_ writes: [[StorageChange]], generation: UInt64) -> [[UInt8]] {
        var seed = generation
        return writes.map { changes in
            let record = ChangeRecord(changes, seed: seed)
            seed = record.checksum
            return record.bytes
        }
    }

    private func replay(_ log: [UInt8], generation: UInt64 = 1) -> [[StorageChange]] {
        var writes: [[StorageChange]] = []
        ChangeRecord.replay(log, generation: generation) { writes.append($0) }
        return writes
    }

    @Test("every kind of change is decoded as it was encoded")
    func roundTrip() {
        let values = StorageSamples.extremes
        let writes: [[StorageChange]] = [
            values.map { .put($0) }, values.map { .delete($0.key) },
            [.deleteSession(.max), .deleteRetained(topic: [0], stamp: .max)],
        ]
        #expect(self.replay(self.records(writes, generation: 1).flatMap { $0 }) == writes)
    }

    @Test("the format is stable")
    func format() {
        let record = ChangeRecord([.put(.retained("a", "first", stamp: 300))], seed: 1)
        let expected: [UInt8] = [
            11, 0, 0, 0, 240, 10, 167, 31, 85, 231, 107, 19, 8, 172, 2, 1, 97, 5, 102, 105, 114, 115, 116,
        ]
        #expect(record.bytes == expected)
    }

    @Test("a write torn at any offset leaves exactly the complete records before it")
    func torn() {
        let records = self.records(Self.writes, generation: 1)
        let log: [UInt8] = records.flatMap { $0 }
        let stale: [UInt8] = self.records(Self.writes, generation: 2).flatMap { $0 }
        let zeros = [UInt8](repeating: 0, count: log.count)
        for offset in 0...log.count {
            var files: [[UInt8]] = [Array(log[..<offset])]
            for old in [zeros, stale] {
                files.append(Array(log[..<offset]) + Array(old[offset...]))
                files.append(Array(old[..<offset]) + Array(log[offset...]))
            }
            for file in files {
                let complete = (1...records.count).count { file.starts(with: records.prefix($0).joined()) }
                #expect(self.replay(file) == Array(Self.writes.prefix(complete)), "offset \(offset)")
            }
        }
    }

    @Test("any flipped bit invalidates a record")
    func flipped() {
        let record = ChangeRecord(Self.writes[1], seed: 1).bytes
        for bit in 0..<(8 * record.count) {
            var log = record + [UInt8](repeating: 0, count: 64)
            log[bit / 8] ^= UInt8(1) << UInt8(bit % 8)
            #expect(self.replay(log).isEmpty)
        }
    }

    @Test("a record is invalid after a different predecessor")
    func chained() {
        let other: [StorageChange] = [.put(.retained("a", "other", stamp: 1))]
        let log = ChangeRecord(other, seed: 1).bytes + self.records(Self.writes, generation: 1)[1]
        #expect(self.replay(log) == [other])
    }

    @Test("truncated changes and unknown tags are rejected")
    func malformed() {
        for value in StorageSamples.extremes {
            var encoder = ChangeEncoder()
            encoder.add(.put(value))
            let bytes = encoder.bytes
            for count in 1..<bytes.count { #expect(ChangeDecoder.decode(bytes[..<count]) == nil) }
        }
        #expect(ChangeDecoder.decode([0, 1]) == nil)
    }
}
