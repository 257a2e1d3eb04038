/// Chooses where a session's packet identifiers begin if the last one that its client received is unknown.
///
/// The client may still hold identifiers from another copy of the session. Each kind of session has a separate range,
/// and a random offset within that range separates copies of the same kind.
struct PacketIDOffsets: Sendable {
    private let seed: UInt64
    private var count: UInt64 = 0

    init(seed: UInt64) {
        self.seed = seed
    }

    /// In addition to `StandInSettings.packetIDsAhead`. The sum is below 32,768.
    mutating func forPromotedSession() -> UInt16 { self.next(below: 2_048) }

    mutating func forRestartedSession() -> UInt16 { 32_768 + self.next(below: 16_384) }

    mutating func forNewSession() -> UInt16 { 49_152 + self.next(below: 8_192) }

    private mutating func next(below limit: UInt64) -> UInt16 {
        self.count += 1
        return UInt16(StableHash.combine(self.seed, self.count) % limit)
    }
}
