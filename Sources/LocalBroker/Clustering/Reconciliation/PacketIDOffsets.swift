/// Chooses where a session's packet identifiers continue if another copy of the session may have used some.
///
/// A client drops a QoS 2 message as a duplicate if it still holds its identifier from another copy. Identifiers are
/// therefore divided into 16 ranges by their top four bits (`IdentifierRange`), and a stored session with a QoS 2
/// subscription stays within one range. So does any session with such a subscription after a failed migration. If
/// messages have identities, and always after a failed migration, a copy continues at a random point of another range:
///
/// | copy | range |
/// |---|---|
/// | Loaded after a restart | 1 to 3 ahead, modulo 15 |
/// | Kept by the source of a failed migration | 4 or 5 ahead |
/// | In a promoted replica | 6 ahead, plus the number of replicas tried before it, up to 3 |
/// | New and persistent, without Clean Start, while a member is unreachable | 15 |
///
/// In a merge (`QueueMerge`), the other copy's messages that await PUBREC *carry* their identifiers into the merged
/// queue, so that the client recognizes those that it has. The node sends PUBREL for such an identifier instead
/// (`OwedReleases`) if it lies in the merged session's own range, or if the message is not sent again, for example
/// because the session has delivered it under another identifier. The client may never have seen the released one.
///
/// If the other copy is lost, the client keeps its identifiers. It can drop one message for each of them if several
/// further restarts or failovers lead back to that range.
///
/// Bridges, and sessions stored by release 0.3.0, use all identifiers. After a failover, they precede each new QoS 2
/// message with a PUBREL (`SessionLedger.releasesFirst`).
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
