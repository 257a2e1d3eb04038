/// A stand-in has published wills, and asks when they are in all sessions here.
///
/// A moving session keeps the order of each node's messages, but not the order between nodes. So a will must have arrived
/// in it before the will's client can publish at another node.
extension TakeoverCore {
    mutating func onBarrier(_ number: UInt64, from peer: String) {
        // The stand-in's own sessions wait for the answer, and so do those that it has to complete.
        let moving: [UInt64] = self.claims.sortedNumbers {
            $0.arrivals.contains { $0.key != peer && !$0.value.isPartial }
        }
        self.peers.setBarrier(MigrationPeers.Barrier(number: number, claims: moving), of: peer)
    }

    /// Call it after each input.
    package mutating func passBarriers() -> [Action] {
        var actions: [Action] = []
        for (peer, var barrier) in self.peers.barriers {
            if let node = self.id(of: peer), self.stragglings.isStraggler(node) {
                barrier.wasStraggler = true
                self.peers.setBarrier(barrier, of: peer)
            } else if barrier.claims.allSatisfy({ self.claims[$0] == nil }) {
                self.peers.setBarrier(nil, of: peer)
                actions.append(.send(.barrierPassed(barrier.number, wasStraggler: barrier.wasStraggler), to: peer))
            }
        }
        return actions
    }
}
