import Testing

@testable import DunlinStorage

@Suite("Change log records")
struct ChangeRecordTests {
    private static let writes: [[StorageChange]] = [
        [.put(.retained("a", "first", stamp: 1))],
        [.put(.delivery(.test(message: 300, size: 9))), .deleteSession(4)],
        [.put(.retained("b", "third", stamp: 2)), .delete(.message(7))],
    ]

    private static let generation = Self.generation(after: 5)

    private static func generation(after commit: UInt64) -> UInt64 { 1 << 63 | commit << 23 | 77 }

    /// Returns one encoded record for each write, followed by the end marker.
    private func records(
        _ writes: [[StorageChange]],
        generation: UInt64 = Self.generation,
        areSynced: Bool = true
    ) -> [[UInt8]] {
        var offset = 0
        return (writes + [[]]).map { changes in
            var bytes = ChangeRecord.encode(
                changes,
                generation: generation,
                at: offset,
                followsSync: areSynced && !changes.isEmpty
            )
            if !changes.isEmpty { bytes.removeLast(ChangeRecord.headerBytes) }
            offset += bytes.count
            return bytes
        }
    }

    private func replay(_ log: [UInt8]) -> ChangeLogReplay {
        ChangeLogReplay(log, generation: Self.generation, commits: 5)
    }

    @Test("every kind of storage change survives a round trip through a change log record")
    func roundTrip() {
        let values = StorageSamples.extremes
        let writes: [[StorageChange]] = [
            values.map { .put($0) }, values.map { .delete($0.key) },
            [.deleteSession(.max), .deleteRetained(topic: [0], stamp: .max)],
        ]
        #expect(self.replay(self.records(writes).flatMap { $0 }).writes == writes)
    }

    @Test("change log records of format 3 still decode, and format 4 encodes to its expected bytes")
    func format() {
        let changes: [StorageChange] = [.put(.retained("a", "first", stamp: 300))]
        let format3: [UInt8] = [
            11, 0, 0, 0, 240, 10, 167, 31, 85, 231, 107, 19, 8, 172, 2, 1, 97, 5, 102, 105, 114, 115, 116,
        ]
        #expect(ChangeLogReplay(format3, generation: 1).writes == [changes])
        let format4: [UInt8] = [
            1, 0, 0, 0, 0, 0, 0, 128, 11, 0, 0, 128, 122, 178, 109, 8, 44, 38, 223, 88, 8, 172, 2, 1, 97, 5, 102, 105,
            114, 115, 116, 1, 0, 0, 0, 0, 0, 0, 128, 0, 0, 0, 0, 104, 181, 64, 166, 91, 59, 97, 70,
        ]
        #expect(ChangeRecord.encode(changes, generation: 1 << 63 | 1, at: 0, followsSync: true) == format4)
    }

    @Test("a change log torn at any offset replays exactly its complete records, and does not count as corrupt")
    func torn() {
        let records = self.records(Self.writes, areSynced: false)
        let log: [UInt8] = records.flatMap { $0 }
        let stale: [UInt8] = self.records(Self.writes, generation: Self.generation(after: 4)).flatMap { $0 }
        let zeros = [UInt8](repeating: 0, count: log.count)
        for offset in 0...log.count {
            var files: [[UInt8]] = [Array(log[..<offset])]
            for old in [zeros, stale] {
                files.append(Array(log[..<offset]) + Array(old[offset...]))
                // Skip tears in the header's first bytes, because a record after a gap is found by its generation.
                if offset > 12 { files.append(Array(old[..<offset]) + Array(log[offset...])) }
            }
            for file in files {
                let complete = (1...records.count).count { file.starts(with: records.prefix($0).joined()) }
                let replay = self.replay(file)
                #expect(replay.writes == Array(Self.writes.prefix(complete)), "offset \(offset)")
                #expect([.complete, .incomplete].contains(replay.condition), "offset \(offset)")
            }
        }
    }

    @Test("a flipped bit in the change log loses at most one record, and the loss is always reported")
    func flipped() {
        let records = self.records(Self.writes)
        let intact: [UInt8] = records.flatMap { $0 }
        let lastRecord = records.dropLast(2).joined().count
        for bit in 0..<(8 * intact.count) {
            var log = intact + [UInt8](repeating: 0, count: 64)
            log[bit / 8] ^= UInt8(1) << UInt8(bit % 8)
            let replay = self.replay(log)
            let found = replay.writes + replay.laterWrites
            #expect(found.count >= 2 && found.allSatisfy(Self.writes.contains), "bit \(bit)")
            guard found.count == 2 else { continue }
            let corrupt = ChangeLogReplay.Condition.corrupt(reason: "a record of the change log is corrupt")
            #expect(replay.condition == (bit / 8 < lastRecord ? corrupt : .incomplete), "bit \(bit)")
        }
    }

    @Test("a change log record that has been moved to another offset is not replayed")
    func moved() {
        #expect(self.replay(self.records(Self.writes).dropFirst().flatMap { $0 }).writes.isEmpty)
    }

    @Test(
        "a change log that is ahead of its database indicates corruption only if the lost database commit was synced",
        arguments: [false, true]
    )
    func ahead(isSynced: Bool) {
        let log = self.records(Self.writes, generation: Self.generation(after: 6), areSynced: isSynced).flatMap {
            $0
        }
        let replay = self.replay(log)
        #expect(replay.writes.isEmpty)
        #expect(replay.laterWrites == (isSynced ? Self.writes : []))
        #expect((replay.condition == .complete) != isSynced)
        #expect(ChangeLogReplay(log, generation: 0, commits: 0).condition == .complete)
    }

    @Test("the change log's decoder rejects truncated changes and unknown tags")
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
