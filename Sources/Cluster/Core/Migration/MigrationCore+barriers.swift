/// A peer's side of the will barrier, which `WillBarrierCore` describes.
///
/// A promoted replica has published the wills of a failed node's clients. Before it lets those clients reconnect, it
/// sends `barrier` to ask whether the wills have reached all subscribers' sessions on this node. For a session that
/// stays here they have, because the wills precede the request on the link. Two kinds of sessions need more time:
///
/// - A session that is migrating to this node receives the will with its state from the source. It keeps the order of
///   each node's messages, but not the order between nodes, so a message that the reconnected client publishes
///   elsewhere could overtake the will. The response waits until these migrations have finished.
/// - A session that migrated here without the promoted replica's marker, which makes that a *lagging peer*
///   (`LaggingPeerTracker`), receives the will in a backlog from its source. The response waits for that backlog, and
///   reports the wait in `wasLaggingPeer`. The session may have migrated again meanwhile, to a peer that has already
///   responded, so the promoted replica then repeats the barrier.
extension MigrationCore {
    mutating func onBarrier(_ number: UInt64, from peer: String) {
        // Omit sessions that come from the promoted replica, and partial ones that it must complete. They may
        // themselves be waiting for this barrier.
        let migrating: [UInt64] = self.claims.sortedNumbers {
            $0.incoming.contains { $0.key != peer && !$0.value.isPartial }
        }
        self.peers.setBarrier(MigrationPeers.Barrier(number: number, claims: migrating), of: peer)
    }

    /// Responds to the barriers that no session delays any longer. Call it after each input.
    package mutating func passBarriers() -> [Action] {
        var actions: [Action] = []
        for (peer, var barrier) in self.peers.barriers {
            if let node = self.id(of: peer), self.laggingPeerTracker.isLaggingPeer(node) {
                barrier.wasLaggingPeer = true
                self.peers.setBarrier(barrier, of: peer)
            } else if barrier.claims.allSatisfy({ self.claims[$0] == nil }) {
                self.peers.setBarrier(nil, of: peer)
                actions.append(.send(.barrierPassed(barrier.number, wasLaggingPeer: barrier.wasLaggingPeer), to: peer))
            }
        }
        return actions
    }
}
