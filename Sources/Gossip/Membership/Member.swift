/// The state of a member, with memberlist's numbers.
package enum MemberState: UInt8, Sendable, Equatable, CaseIterable {
    case alive = 0
    /// The member is unresponsive. It counts as a member until it is declared dead.
    case suspect = 1
    /// The member was declared dead, after a suspicion or on external evidence.
    case dead = 2
    /// The member has left the cluster gracefully.
    case left = 3
}

/// One node of the cluster as this node sees it.
package struct Member: Sendable, Equatable {
    package var name: String
    /// The member's IP address.
    package var address: String
    package var port: Int
    package var state: MemberState
    /// A version number that only the member itself raises, whenever it announces a change or refutes an accusation.
    package var incarnation: UInt32
    package var tags: [String: String]
    /// Identifies this run of the node, from the tag `epoch`. nil for members that are not Dunlin nodes, such as Serf
    /// agents.
    package var bootEpoch: UInt64?
    package var isLocal: Bool
    /// The smoothed round-trip time of direct probes; nil until the first one is acknowledged.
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

/// A change in the cluster membership. Events are delivered in order.
package enum MembershipEvent: Sendable, Equatable {
    /// A member that was unknown, dead or left is alive.
    case joined(Member)
    /// Tags changed, or a suspicion turned out to be wrong.
    case updated(Member)
    case suspected(Member)
    /// A member was declared dead, after a suspicion or on external evidence.
    case failed(Member)
    case left(Member)
    /// A member restarted before it was declared dead. The old process's state is lost.
    case replaced(old: Member, new: Member)
    /// The cluster remembers an earlier run of this node with the same or a higher boot epoch, so this node now uses
    /// `bootEpoch` instead. The event occurs before other members learn of this run.
    case renumbered(bootEpoch: UInt64)
    /// Two live nodes have the same name. If `localIsRefused`, this node has yielded: it sends nothing more and must be
    /// restarted under another name.
    case nameConflict(name: String, holder: String, claimant: String, localIsRefused: Bool)
}
