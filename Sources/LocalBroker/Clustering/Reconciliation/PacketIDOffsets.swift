/// Chooses where a session's packet identifiers continue if another copy of the session may have used some.
///
/// A client drops a QoS 2 message as a duplicate if it is still waiting for PUBREL with the same packet identifier. A
/// session with a QoS 2 subscription therefore stays within one `IdentifierRange`, and each kind of copy moves ahead by
/// a different number of ranges.
struct PacketIDOffsets: Sendable {
    enum Copy {
        case restarted
        /// The session stays at the source of a migration, although the destination may have it too.
        case takenBack
        /// - Parameter turn: how many replicas come before this one.
        case promoted(turn: Int)
    }

    private let seed: UInt64
    private var count: UInt64 = 0

    init(seed: UInt64) {
        self.seed = seed
    }

    /// The identifier after which a copy continues. The random parts separate two copies of the same kind.
    mutating func start(of copy: Copy, after range: IdentifierRange) -> UInt16 {
        let steps: UInt16 =
            switch copy {
            case .restarted: 1 + self.next(below: 3)
            case .takenBack: 4 + self.next(below: 2)
            case .promoted(let turn): 6 + UInt16(min(turn, 3))
            }
        return range.advanced(by: steps).base + self.next(below: IdentifierRange.size)
    }

    /// The first identifier for a session that replaces an unreachable one, whose range is unknown.
    mutating func startOfNewSession() -> UInt16 {
        IdentifierRange.reserved.base + self.next(below: IdentifierRange.size)
    }

    private mutating func next(below limit: UInt16) -> UInt16 {
        self.count += 1
        return UInt16(StableHash.combine(self.seed, self.count) % UInt64(limit))
    }
}
