import DunlinClusterTypes

/// The stored form of a `MemberTable`, except its roster, and of the members' failovers.
package struct MemberRecords: Codable, Hashable, Sendable {
    /// A member that has a data directory.
    package struct Record: Codable, Hashable, Sendable {
        /// The boot epochs of the member and of this node when they last linked.
        package var epoch: UInt64
        package var ownEpoch: UInt64
        /// The identifier of the member's data directory; nil in a record about a member of release 0.4.0.
        package var directory: UInt64?
        package var hasLeft: Bool = false
        /// The member's last completed failover. `FailoverCore` owns this and `order` once they are loaded.
        package var failoverRecord: LinkHello.FailoverRecord?
        package var order: ProcessOrder?
        /// The member's previous data directory, until that directory is retired.
        package var replaced: RetiredDirectory?

        private enum CodingKeys: String, CodingKey {
            case epoch, ownEpoch, directory, hasLeft
            case failoverRecord = "successor"
            case order, replaced
        }
    }

    package private(set) var members: [String: Record] = [:]
    package private(set) var retired: [RetiredDirectory] = []
    /// Nil in records that release 0.5.0 wrote, and until the node has met a member.
    package var register: MemberRegister?

    package init() {}

    package init(_ core: FailoverCore) {
        (self.members, self.retired) = (core.members.durable, core.members.retired)
        if !core.members.register.isEmpty { self.register = core.members.register }
        for name in core.members.durable.keys {
            self.members[name]?.failoverRecord = core.failoverRecords[name]
            self.members[name]?.order = core.processOrders[name]
        }
    }
}
