import Synchronization

/// The clients that have sessions in a replica, by the hashes of their identifiers. If two share a hash, one may wait
/// for the replica needlessly.
final class ClientIndex: Sendable {
    private let counts = Mutex<[UInt64: Int]>([:])

    var count: Int { self.counts.withLock { $0.count } }

    func add(_ client: UInt64) {
        self.counts.withLock { $0[client, default: 0] += 1 }
    }

    func remove(_ client: UInt64) {
        self.counts.withLock { counts in
            let count = (counts[client] ?? 1) - 1
            counts[client] = count > 0 ? count : nil
        }
    }

    func contains(_ client: UInt64) -> Bool { self.counts.withLock { $0[client] != nil } }
}
