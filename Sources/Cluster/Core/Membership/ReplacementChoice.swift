package import NIOCore

/// Decides which member a node with a new name replaces. A node replaces at most one member, and only during its first
/// hour.
///
/// A value without I/O or clock. `MemberKeeper` drives it.
package struct ReplacementChoice: Sendable {
    private static let period: TimeAmount = .hours(1)
    /// A node that joins fewer running members than this is assumed to add redundancy, so it replaces none of them.
    /// Losing that redundancy must raise an alert.
    private static let runningMembersMin: Int = 3

    private var until: NIODeadline
    private var hasSeenRegister: Bool = false
    private var address: String?
    /// The members that the cluster had when this node joined, and with which this node has never linked.
    private var unmet: Set<String> = []
    private var met: Set<String> = []
    /// The members that were serving persistent sessions when this node joined.
    private var running: Set<String> = []

    package init(now: NIODeadline) {
        self.until = now + Self.period
    }

    package mutating func onRegister(_ register: MemberRegister, own: NodeID) {
        let entry = register.entries[own.name]
        self.address = entry?.address ?? self.address
        guard !register.entries.isEmpty, !exchange(&self.hasSeenRegister, with: true) else { return }
        self.unmet = Set(register.entries.keys).subtracting(self.met)
        if let entry, entry.generation != 1 || entry.epoch != own.epoch { self.until = .distantPast }
    }

    package mutating func onPresent(_ name: String) {
        self.unmet.remove(name)
        if !self.hasSeenRegister { self.met.insert(name) }
    }

    /// Records the running members when this node begins to accept clients. None are recorded if the cluster has no
    /// persistent sessions, because such a cluster is still being set up.
    package mutating func onServing(peers: Set<String>, haveSessions: Bool) {
        if haveSessions, peers.count >= Self.runningMembersMin { self.running = peers }
    }

    /// The member that this node replaces, if any. It prefers the member that had this node's address, then a failed
    /// member, and then the member that started last.
    package func member(
        in register: MemberRegister,
        for ownName: String,
        now: NIODeadline,
        isPresent: (String) -> Bool
    ) -> String? {
        guard now < self.until, let address = self.address,
            !register.entries.values.contains(where: { $0.replacedBy == ownName })
        else { return nil }
        let ranks = self.unmet.union(self.running).compactMap { name -> (Int, UInt64, String)? in
            guard let entry = register.entries[name], !entry.isForgotten, entry.replacedBy == nil, !isPresent(name)
            else {
                return nil
            }
            return (entry.address == address ? 2 : entry.hasLeft ? 0 : 1, entry.epoch, name)
        }
        return ranks.max { $0 < $1 }?.2
    }
}
