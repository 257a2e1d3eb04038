import DunlinClusterCore
import LocalBroker

/// Applies a peer's subscription table to the broker's routes.
extension IncomingLink {
    func carryOut(_ outcome: PeerTable.Outcome, for peer: LinkPeer) {
        switch outcome {
        case .nothing: break
        case .changed(let changes):
            let applicable: [TableChange] = self.hub.routePolicy?.applicableChanges(changes, of: peer) ?? changes
            let routes: [TableChange] = peer.departedShares.routes(forChanges: applicable) {
                self.keepsDepartedShares(of: peer)
            }
            self.hub.host.applyRoutes(routes, of: peer.outlet)
            self.onTableAdvanced(of: peer)
        case .replaced(let all):
            self.replaceRoutes(all, of: peer)
            self.onTableAdvanced(of: peer)
        case .snapshotWanted: self.send(.snapshotRequest)
        }
    }

    private func onTableAdvanced(of peer: LinkPeer) {
        let sequence: UInt64 = peer.table.sequence
        var isDelayed: Bool = false
        self.hub.host.whenRoutesAreStored { [weak peer] in
            guard let peer else { return }
            peer.storedTableSequence = max(peer.storedTableSequence, sequence)
            if isDelayed { peer.incoming?.onStored(count: 1) }
        }
        isDelayed = true
        self.hub.observer?.tableAdvanced(peer: peer.name, to: sequence)
    }

    func replaceRoutes(_ all: [TableChange], of peer: LinkPeer) {
        let policy: (any PeerRoutePolicy)? = self.hub.routePolicy
        // Old routes of share groups are dropped, because they would take messages from the groups' other members.
        peer.oldRoutes = policy?.keepsOldRoutes(of: peer) == true ? peer.oldRoutes.filter { !$0.isShared } : []
        let all: [TableChange] = policy?.applicableChanges(all, of: peer) ?? all
        let routes: [TableChange] = all + (policy?.additionalRoutes(of: peer, besides: all) ?? [])
        let departed: [TableChange] = peer.departedShares.routes(besides: all) { self.keepsDepartedShares(of: peer) }
        self.hub.host.replaceRoutes(routes + departed + peer.oldRoutes(besides: routes), of: peer.outlet)
    }

    /// Whether sessions that have left the peer may be on a node whose table is out of date here.
    func keepsDepartedShares(of peer: LinkPeer) -> Bool {
        // The routes of a promoted replica can pass to its primary, and nothing would release them there.
        guard peer.outgoing.primary == nil, self.hub.admission?.isMember(peer.name) != false else { return false }
        if self.hub.absentPeers.values.contains(where: \.isUnresponsive) { return true }
        return self.hub.peers.values.contains { $0 !== peer && $0.incoming?.isTableCurrent != true }
    }
}
