/// The state of a member, with memberlist's numbers.
package enum MemberState: UInt8, Sendable, Equatable, CaseIterable {
    case alive = 0
    /// Does not answer; counts as a member until it is declared dead.
    case suspect = 1
    /// Declared dead, by silence or by proof.
    case dead = 2
    /// Has left the ring on purpose.
    case left = 3
}

/// One node of the ring as this node sees it.
package struct Member: Sendable, Equatable {
    package var name: String
    /// An address literal.
    package var address: String
    package var port: Int
    package var state: MemberState
    /// Raised by the member itself whenever it says something new about itself.
    package var incarnation: UInt32
    package var tags: [String: String]
    /// Identifies this start of the node: the tag `epoch`. nil for members that are not ours, like Serf agents.
    package var bootEpoch: UInt64?
    package var isLocal: Bool
    /// The smoothed round trip of direct probes; nil before the first.
    package var roundTripMicroseconds: Int64?

    /// The tag that carries the boot epoch.
    package static let epochTag = "epoch"

    package init(
        name: String,
        address: String,
        port: Int,
        state: MemberState = .alive,
        incarnation: UInt32 = 1,
        tags: [String: String] = [:],
        bootEpoch: UInt64? = nil,
        isLocal: Bool = false,
        roundTripMicroseconds: Int64? = nil
    ) {
        self.name = name
        self.address = address
        self.port = port
        self.state = state
        self.incarnation = incarnation
        self.tags = tags
        self.bootEpoch = bootEpoch
        self.isLocal = isLocal
        self.roundTripMicroseconds = roundTripMicroseconds
    }

    package var isReachable: Bool { self.state == .alive || self.state == .suspect }
}

/// What changed in the ring; delivered in order.
package enum MembershipEvent: Sendable, Equatable {
    /// A member that was unknown, dead or left is alive.
    case joined(Member)
    /// Tags changed, or a suspicion turned out to be wrong.
    case updated(Member)
    case suspected(Member)
    /// Declared dead, by silence or by proof.
    case failed(Member)
    case left(Member)
    /// A member has restarted before it was declared dead; what the old process held is gone.
    case replaced(old: Member, new: Member)
    /// The ring remembers an earlier start of this node with the same or a higher boot epoch, so this node takes this
    /// one from now on. Comes before others know of this start.
    case renumbered(bootEpoch: UInt64)
    /// Two live nodes have one name. If `localIsRefused`, this node has lost: it has fallen silent and must be
    /// started under another name.
    case nameConflict(name: String, holder: String, claimant: String, localIsRefused: Bool)
}
