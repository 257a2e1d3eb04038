import Synchronization

/// A set of peers, for instance those whose links are full. It is read for each message that may go to a peer, and
/// rarely changed.
final class PeerSet: Sendable {
    private let count = Atomic<Int>(0)
    private let slots = Mutex<Set<PeerSlot>>([])

    /// Whether the set is not empty. Costs one atomic load.
    var isAny: Bool { self.count.load(ordering: .relaxed) > 0 }

    func contains(_ slot: PeerSlot) -> Bool {
        self.isAny && self.slots.withLock { $0.contains(slot) }
    }

    func set(_ slot: PeerSlot, _ isIn: Bool) {
        self.slots.withLock { slots in
            if isIn { slots.insert(slot) } else { slots.remove(slot) }
            self.count.store(slots.count, ordering: .relaxed)
        }
    }
}
