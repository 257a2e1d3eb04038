/// Decides which of several replica nodes promotes its replica. The first node in the primary's list that is alive and
/// holds a replica does so.
///
/// Acknowledgements wait for all in-sync replicas, so each replica has everything that was acknowledged, and the
/// replicas need not be compared. A value without I/O or clock.
package struct PromotionOrder: Sendable {
    private let own: String
    /// Each primary's list of replica nodes, by the primary's name. Only the lists of a primary's last two processes
    /// are kept.
    private var lists: [String: [(primary: NodeID, replicaNodes: [NodeID])]] = [:]

    /// - Parameter own: this node's name.
    package init(own: String) {
        self.own = own
    }

    package mutating func onReplicaNodes(_ replicaNodes: [NodeID], of primary: NodeID) {
        let earlier = self.lists[primary.name]?.last { $0.primary != primary && !$0.replicaNodes.isEmpty }
        self.lists[primary.name] = (earlier.map { [$0] } ?? []) + [(primary, replicaNodes)]
    }

    package mutating func onNoReplica(of primary: NodeID, at replicaNode: String) {
        guard let index = self.lists[primary.name]?.firstIndex(where: { $0.primary == primary }) else { return }
        self.lists[primary.name]?[index].replicaNodes.removeAll { $0.name == replicaNode }
    }

    /// Forgets the lists of nodes that are no longer known.
    package mutating func keep(_ isKnown: (String) -> Bool) {
        self.lists = self.lists.filter { isKnown($0.key) }
    }

    /// Whether it is this node's turn to promote its replica of the primary.
    ///
    /// - Parameter isMember: whether this process of a replica node is alive.
    package func isNext(for primary: NodeID, isMember: (NodeID) -> Bool) -> Bool {
        !self.predecessors(for: primary).contains(where: isMember)
    }

    /// The replica nodes that precede this node, whether alive or not.
    package func predecessors(for primary: NodeID) -> ArraySlice<NodeID> {
        (self.lists[primary.name]?.first { $0.primary == primary }?.replicaNodes ?? []).prefix { $0.name != self.own }
    }

    /// Whether the primary's last list names this replica node as in sync.
    package func isInSync(_ replicaNode: String, for primary: NodeID) -> Bool {
        let names: [String] = self.lists[primary.name]?.first { $0.primary == primary }?.replicaNodes.map(\.name) ?? []
        return names.contains(replicaNode)
    }

    /// The primaries whose other replica nodes may wait for this node.
    package var dependentPrimaries: [NodeID] {
        self.lists.values.joined().filter { $0.replicaNodes.contains { $0.name == self.own } }.map(\.primary).sorted()
    }
}
