import Synchronization

/// The bridges' policies and drop counters, shared by a broker's shards and its promoted replicas.
final class BridgeRegistry: Sendable {
    /// Incremented whenever the policies are replaced, so that a session can tell whether its cached policy is current.
    let generation: Atomic<Int> = Atomic<Int>(0)
    private let policies: Mutex<[String: BridgeSessionPolicy]>
    private let drops: Mutex<[String: Int]> = Mutex([:])

    init(_ policies: [String: BridgeSessionPolicy]) {
        self.policies = Mutex(policies)
    }

    func policy(of name: String) -> BridgeSessionPolicy? { self.policies.withLock { $0[name] } }

    func replace(with policies: [String: BridgeSessionPolicy]) {
        self.policies.withLock { $0 = policies }
        self.generation.add(1, ordering: .releasing)
    }

    func dropped(of name: String) -> Int { self.drops.withLock { $0[name] ?? 0 } }

    func addDropped(_ count: Int, of name: String) {
        self.drops.withLock { $0[name, default: 0] += count }
    }
}
