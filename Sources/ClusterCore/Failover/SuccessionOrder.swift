/// Which of a node's several backups opens its copy: the first one in the node's own list that lives and has one.
///
/// Answers wait for all backups that are in step, so each has everything that was acknowledged, and they need not compare
/// their copies. A value without IO or clock.
package struct SuccessionOrder: Sendable {
    private let own: String
    /// By the name of the owner. Only its last processes count.
    private var lists: [String: [(owner: NodeID, backups: [NodeID])]] = [:]

    /// - Parameter own: this node's name.
    package init(own: String) {
        self.own = own
    }

    package mutating func onBackups(_ backups: [NodeID], of owner: NodeID) {
        let earlier = self.lists[owner.name]?.last { $0.owner != owner && !$0.backups.isEmpty }
        self.lists[owner.name] = (earlier.map { [$0] } ?? []) + [(owner, backups)]
    }

    package mutating func onNoCopy(of owner: NodeID, at backup: String) {
        guard let index = self.lists[owner.name]?.firstIndex(where: { $0.owner == owner }) else { return }
        self.lists[owner.name]?[index].backups.removeAll { $0.name == backup }
    }

    /// Forgets the lists of nodes that are gone for good.
    package mutating func keep(_ isKnown: (String) -> Bool) {
        self.lists = self.lists.filter { isKnown($0.key) }
    }

    /// Whether it is this node's turn.
    ///
    /// - Parameter isMember: whether this process of a backup is alive.
    package func isNext(for owner: NodeID, isMember: (NodeID) -> Bool) -> Bool {
        !self.predecessors(for: owner).contains(where: isMember)
    }

    /// The backups that come before this node, alive or not.
    package func predecessors(for owner: NodeID) -> ArraySlice<NodeID> {
        (self.lists[owner.name]?.first { $0.owner == owner }?.backups ?? []).prefix { $0.name != self.own }
    }

    /// Whether the owner's last list names this node as in sync.
    package func isInSync(_ backup: String, for owner: NodeID) -> Bool {
        let names: [String] = self.lists[owner.name]?.first { $0.owner == owner }?.backups.map(\.name) ?? []
        return names.contains(backup)
    }

    /// The owners for which other backups would wait for this node.
    package var duties: [NodeID] {
        self.lists.values.joined().filter { $0.backups.contains { $0.name == self.own } }.map(\.owner).sorted()
    }
}
