import NIOCore
import Support
import Synchronization

/// Remembers passwords that matched their hashes, so that the next login does not repeat the slow check. Safe on any
/// thread.
///
/// An entry is a digest of the password, keyed with the stored hashes. It therefore stops matching when the password
/// changes, and is equal on all nodes that have the same hashes. Passwords can be guessed from a digest much faster
/// than from a hash, so digests are never stored, and are sent only over encrypted links.
final class VerifiedPasswords: Sendable {
    private struct State {
        /// The digests of logins at this node, as a set and in the order of their first use.
        var local: Set<UInt128> = []
        var order = CircularBuffer<UInt128>(initialCapacity: 1)
        /// How many digests were ever appended to `order`.
        var serial: UInt64 = 0
        var fromPeers: Set<UInt128> = []
    }

    private let capacity: Int
    private let state: Mutex<State> = Mutex(State())

    /// - Parameter capacity: the limit for local digests, and for those from peers.
    init(capacity: Int = 100_000) {
        self.capacity = capacity
    }

    func contains(_ password: [UInt8], for hashes: [PasswordHash]) -> Bool {
        // The digest is computed for unknown users too, so that timing does not reveal which users exist.
        let digest: UInt128 = Self.digest(password, hashes.isEmpty ? [.dummy] : hashes)
        guard !hashes.isEmpty else { return false }
        return self.state.withLock { (state: inout State) -> Bool in
            // Keep a peer's digest as a local one, so that this node announces it too. The peer would otherwise lose it
            // in a restart.
            if state.fromPeers.remove(digest) != nil { self.insertLocal(digest, into: &state) }
            return state.local.contains(digest)
        }
    }

    func insert(_ password: [UInt8], for hashes: [PasswordHash]) {
        let digest: UInt128 = Self.digest(password, hashes)
        self.state.withLock { self.insertLocal(digest, into: &$0) }
    }

    func insert(fromPeer digests: [UInt128]) {
        self.state.withLock { (state: inout State) -> Void in
            for digest in digests where !state.local.contains(digest) && !state.fromPeers.contains(digest) {
                // Evicts arbitrary entries in bulk, because removing the first one repeatedly takes quadratic time.
                if state.fromPeers.count >= self.capacity {
                    state.fromPeers = Set(state.fromPeers.dropFirst(self.capacity / 8 + 1))
                }
                state.fromPeers.insert(digest)
            }
        }
    }

    /// The next local digests to announce. Advances the position.
    func page(after serial: inout UInt64, countMax: Int) -> [UInt128] {
        self.state.withLock { (state: inout State) -> [UInt128] in
            let missing = Int(min(state.serial - serial, UInt64(state.order.count)))
            let page: [UInt128] = Array(state.order.suffix(missing).prefix(countMax))
            serial = state.serial - UInt64(missing - page.count)
            return page
        }
    }

    private func insertLocal(_ digest: UInt128, into state: inout State) {
        guard state.local.insert(digest).inserted else { return }
        if state.order.count == self.capacity { state.local.remove(state.order.removeFirst()) }
        state.order.append(digest)
        state.serial += 1
    }

    private static func digest(_ password: [UInt8], _ hashes: [PasswordHash]) -> UInt128 {
        // No hash contains a space, so the joined key is unambiguous.
        let key: String = hashes.map { $0.description }.joined(separator: " ")
        return HMACSHA256.code(of: password, key: Array(key.utf8)).prefix(16).reduce(0) { $0 << 8 | UInt128($1) }
    }
}
