/// The other members as one node sees them.
struct DirectoryMembers: Codable, Equatable, Sendable {
    /// The members that are alive or suspected, and have links enabled.
    var reachable: Set<String> = []
    /// The members that are dead or have no links.
    var unreachable: Set<String> = []
    /// The members that are known only from before this node's restart.
    var remembered: Set<String> = []
    var left: Set<String> = []

    /// The members that lack a change, sorted.
    ///
    /// - Parameter receipts: the latest receipt of each node that has responded.
    func pending(_ receipts: [String: DirectorySyncRequest.Receipt], isBan: Bool) -> [String] {
        let views: [DirectoryMembers] = [self] + receipts.values.map(\.members)
        var names: Set<String> = []
        for view in views { names.formUnion(view.reachable.union(view.unreachable).union(view.remembered)) }
        for view in views { names.subtract(view.left) }
        // A member may have returned since another node saw it leave.
        names.formUnion(self.reachable.union(self.unreachable).union(receipts.keys))
        for (name, receipt) in receipts where receipt.state == .stored && (isBan || receipt.enforcesUsers) {
            names.remove(name)
        }
        return names.sorted()
    }
}
