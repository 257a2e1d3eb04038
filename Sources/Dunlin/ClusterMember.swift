import Gossip

/// A member of the cluster, as one node sees it.
public struct ClusterMember: Sendable, Hashable {
    public enum State: String, Sendable, CaseIterable {
        case alive
        /// The member is unresponsive, but has not been declared dead.
        case suspect
        /// The member was declared dead.
        case dead
        /// The member left gracefully.
        case left
    }

    public var name: String
    /// The member's gossip address.
    public var host: String
    public var port: Int
    public var state: State
    /// Whether the member is the local node.
    public var isLocal: Bool
    /// The member's advertised tags: `role` (`dunlin` for a broker), `version`, and each listener's port by name.
    public var tags: [String: String]
    /// The round-trip time in microseconds, or `nil` for the local node and before the first measurement.
    public var roundTripMicroseconds: Int64?
}

extension ClusterMember {
    init(_ member: Member) {
        self.name = member.name
        self.host = member.address
        self.port = member.port
        self.state =
            switch member.state {
            case .alive: .alive
            case .suspect: .suspect
            case .dead: .dead
            case .left: .left
            }
        self.isLocal = member.isLocal
        self.tags = member.tags
        self.roundTripMicroseconds = member.roundTripMicroseconds
    }
}

/// A change in cluster membership.
public struct ClusterMemberEvent: Sendable, Hashable {
    /// The kind of change. Later releases may add kinds.
    public struct Kind: Sendable, Hashable, CustomStringConvertible {
        public let description: String

        private init(_ description: String) {
            self.description = description
        }

        /// A new member joined, or one that had failed or left returned.
        public static let joined = Kind("joined")
        /// The member's tags changed, or it is no longer suspected.
        public static let updated = Kind("updated")
        /// The member is unresponsive.
        public static let suspected = Kind("suspected")
        /// The member was declared dead.
        public static let failed = Kind("failed")
        /// The member left gracefully.
        public static let left = Kind("left")
        /// The member restarted before it was declared dead.
        public static let restarted = Kind("restarted")
    }

    public var kind: Kind
    public var member: ClusterMember

    /// Converts a gossip event. Returns nil for a raised boot epoch or a name conflict, which do not change the
    /// membership.
    init?(_ event: MembershipEvent) {
        switch event {
        case .joined(let member): (self.kind, self.member) = (.joined, ClusterMember(member))
        case .updated(let member): (self.kind, self.member) = (.updated, ClusterMember(member))
        case .suspected(let member): (self.kind, self.member) = (.suspected, ClusterMember(member))
        case .failed(let member): (self.kind, self.member) = (.failed, ClusterMember(member))
        case .left(let member): (self.kind, self.member) = (.left, ClusterMember(member))
        case .replaced(_, let member): (self.kind, self.member) = (.restarted, ClusterMember(member))
        case .renumbered, .nameConflict: return nil
        }
    }
}

extension ClusterNode {
    /// Returns the cluster's members: this node first, then the others by name.
    ///
    /// The list includes members that recently failed or left. It is empty if gossip is disabled.
    public func members() async -> [ClusterMember] {
        await self.gossip?.members().map(ClusterMember.init) ?? []
    }

    /// Returns future membership changes, until the node stops.
    ///
    /// Up to 10,000 unread events are buffered. Beyond that, the oldest are dropped.
    public func memberEvents() -> some AsyncSequence<ClusterMemberEvent, Never> & Sendable { self.memberFeed.events() }
}
