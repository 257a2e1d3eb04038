/// One of 16 disjoint ranges of packet identifiers. `PacketIDOffsets` explains their purpose.
struct IdentifierRange: Equatable, Sendable {
    static var size: UInt16 { 4_095 }
    /// The range for new sessions. `advanced(by:)` never returns it.
    static var reserved: IdentifierRange { IdentifierRange(containing: .max) }

    /// The range begins after this identifier.
    let base: UInt16

    init(containing packetID: UInt16) {
        self.base = packetID & ~Self.size
    }

    func advanced(by steps: UInt16) -> IdentifierRange {
        IdentifierRange(containing: (((self.base >> 12) + steps) % 15) << 12)
    }
}
