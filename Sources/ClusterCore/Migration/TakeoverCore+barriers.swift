/// A stand-in has published wills, and asks when they are in all sessions here.
///
/// A moving session keeps the order of each node's messages, but not the order between nodes. So a will must have arrived
/// in it before the will's client can publish at another node.
extension TakeoverCore {
    /// A question that is not answered yet.
    struct Barrier: Sendable {
        let number: UInt64
        /// The moves to this node that were under way when it came. Later ones find the wills in their sessions.
        let claims: [UInt64]
        var wasStraggler = false
    }

    mutating func onBarrier(_ number: UInt64, from peer: String) {
        // The stand-in's own sessions wait for the answer, and so do those that it has to complete.
        let moving = self.claims.filter { $0.value.arrivals.contains { $0.key != peer && !$0.value.isPartial } }
        self.barriers[peer] = Barrier(number: number, claims: Array(moving.keys))
    }

    /// Call it after each input.
    package mutating func passBarriers() -> [Action] {
        guard !self.barriers.isEmpty else { return [] }
        var actions: [Action] = []
        for (peer, barrier) in self.barriers.sorted(by: { $0.key < $1.key }) {
            let isStraggler = self.id(of: peer).map { self.stragglings.isStraggler($0) } ?? false
            if isStraggler { self.barriers[peer]?.wasStraggler = true }
            guard !isStraggler, barrier.claims.allSatisfy({ self.claims[$0] == nil }) else { continue }
            self.barriers[peer] = nil
            actions.append(.send(.barrierPassed(barrier.number, wasStraggler: barrier.wasStraggler), to: peer))
        }
        return actions
    }
}
