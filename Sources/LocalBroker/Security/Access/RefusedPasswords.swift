import NIOCore
import Support
import Synchronization

/// Remembers wrong passwords, so that a forgotten device's retries do not repeat the slow check. Safe on any thread.
///
/// Unknown users get entries just like known ones. A first attempt is therefore slow, and its repetition fast, whether
/// or not the user exists.
final class RefusedPasswords: Sendable {
    private struct State {
        /// The hashes that each attempt has failed to match. The same attempt may still match other hashes.
        var hashes: [UInt128: [PasswordHash]] = [:]
        var order = CircularBuffer<UInt128>(initialCapacity: 1)
    }

    private let capacity: Int
    private let key: [UInt8] = PasswordHash.randomSalt()
    private let state = Mutex(State())

    init(capacity: Int = 10_000) {
        self.capacity = capacity
    }

    /// Identifies an attempt without keeping its password.
    ///
    /// - Parameter source: the listener's password file, if it has one.
    func attempt(user: String, password: [UInt8], source: String?) -> UInt128 {
        let names: String = "\(source ?? "")\0\(user.utf8.count):\(user)"
        return HMACSHA256.code(of: Array(names.utf8) + password, key: self.key).prefix(16).reduce(0) {
            $0 << 8 | UInt128($1)
        }
    }

    func contains(_ attempt: UInt128, for hashes: [PasswordHash]) -> Bool {
        self.state.withLock { $0.hashes[attempt] == hashes }
    }

    func insert(_ attempt: UInt128, for hashes: [PasswordHash]) {
        self.state.withLock { state in
            guard state.hashes.updateValue(hashes, forKey: attempt) == nil else { return }
            if state.order.count == self.capacity { state.hashes[state.order.removeFirst()] = nil }
            state.order.append(attempt)
        }
    }
}
