/// The writes that a change log contains and its condition, given the state of its database.
struct ChangeLogReplay {
    enum Condition: Equatable {
        case complete
        /// The end marker is missing, because of a power failure or corruption of the last records.
        case incomplete
        /// Changes that were on the disk are lost.
        case corrupt(reason: String)
    }

    private static let format3HeaderBytes: Int = 12

    private(set) var condition: Condition = .complete
    /// The writes that continue the database without a gap.
    private(set) var writes: [[StorageChange]] = []
    /// The intact writes after the first gap.
    private(set) var laterWrites: [[StorageChange]] = []

    /// The number of the commit that began the log's generation, if that is not the database's generation; otherwise 0.
    private(set) var foreignCommit: UInt64 = 0

    /// - Parameters:
    ///   - generation: the generation that the database names; 0 if its tables are complete.
    ///   - commits: the database's commit counter; 0 to skip the check for a log that is ahead of it, as for a backup.
    init(_ log: [UInt8], generation: UInt64, commits: UInt64 = 0) {
        let named: UInt64 = ChangeRecord.generation(in: log, at: 0)
        let foreign: ChangeRecord? =
            named == generation || named >> 63 == 0 ? nil : ChangeRecord(in: log, at: 0, generation: named)
        if foreign != nil { self.foreignCommit = LogGeneration.commit(of: named) }
        let isAhead: Bool = self.foreignCommit > commits || self.foreignCommit == commits && generation != 0
        if foreign?.followsSync == true, commits != 0, isAhead {
            self.read(log, generation: named)
            self.laterWrites = exchange(&self.writes, with: []) + self.laterWrites
            self.condition = .corrupt(reason: "the database lacks transactions that precede its change log")
        } else if LogGeneration.isFormat3(generation) {
            self.readFormat3(log, generation: generation)
        } else if generation != 0 {
            self.read(log, generation: generation)
            // The process exited between a commit and the first write of its generation.
            if foreign != nil, self.condition == .incomplete { self.condition = .complete }
        }
    }

    private mutating func read(_ log: [UInt8], generation: UInt64) {
        var offset: Int = 0
        var hasGap: Bool = false
        self.condition = .incomplete
        while offset + ChangeRecord.headerBytes <= log.count {
            guard let record = ChangeRecord(in: log, at: offset, generation: generation) else {
                hasGap = true
                offset = Self.nextHeader(in: log, after: offset, generation: generation)
                continue
            }
            if hasGap, record.followsSync { self.condition = .corrupt(reason: "a record of the change log is corrupt") }
            guard !record.changes.isEmpty else {
                if !hasGap { self.condition = .complete }
                return
            }
            if hasGap { self.laterWrites.append(record.changes) } else { self.writes.append(record.changes) }
            offset = record.end
        }
    }

    private static func nextHeader(in log: [UInt8], after offset: Int, generation: UInt64) -> Int {
        // A generation's top byte is never 0, so searching for that byte skips the zeros at the end of the file
        // quickly.
        let top: UInt8 = UInt8(generation >> 56)
        var index: Int = offset + 8
        while index < log.count {
            if log[index] == top, ChangeRecord.generation(in: log, at: index - 7) == generation { return index - 7 }
            index += 1
        }
        return log.count
    }

    /// Reads a log of format 3, in which each record has a length and a checksum seeded with the previous record's
    /// checksum.
    private mutating func readFormat3(_ log: [UInt8], generation: UInt64) {
        var seed: UInt64 = generation
        var rest: ArraySlice<UInt8> = log[...]
        while rest.count > Self.format3HeaderBytes {
            let length: Int = Int(clamping: WordHash.word(rest.prefix(4)))
            let checksum: UInt64 = WordHash.word(rest.dropFirst(4).prefix(8))
            let payload: ArraySlice<UInt8> = rest.dropFirst(Self.format3HeaderBytes).prefix(length)
            // The hash reads only within the buffer.
            guard length > 0, payload.count == length,
                payload.withUnsafeBytes({ WordHash.mix(seed, bytes: $0) }) == checksum,
                let changes: [StorageChange] = ChangeDecoder.decode(payload)
            else { return }
            self.writes.append(changes)
            seed = checksum
            rest = rest.dropFirst(Self.format3HeaderBytes + length)
        }
    }
}
