/// The number that ties change log records to one state of their database.
///
/// Its top bit is set, except in format 3. The next 40 bits count the database's commits, and the others are random.
enum LogGeneration {
    private static let randomBits: UInt64 = 23
    private static let commitMask: UInt64 = 1 << 40 - 1

    static func make(commit: UInt64) -> UInt64 {
        1 << 63 | (commit & Self.commitMask) << Self.randomBits | UInt64.random(in: 0..<(1 << Self.randomBits))
    }

    static func commit(of generation: UInt64) -> UInt64 { generation >> Self.randomBits & Self.commitMask }

    static func isFormat3(_ generation: UInt64) -> Bool { generation != 0 && generation >> 63 == 0 }
}
