import Crypto
import Support

/// The users of a password file, and the passwords that were right before.
///
/// A value without IO. Checking a password by its hash is slow on purpose. So a password that was right is remembered,
/// by a digest with this process's own key: the client need not wait again, even after the file was read again, as long
/// as the hash is the same. The number of digests is bounded; beyond it an arbitrary one makes room.
package struct PasswordBook: Sendable {
    static let knownMax = 50_000

    package private(set) var hashes: [UserName: PasswordHash] = [:]
    /// Users whose hash is unusable. No other source may authenticate them.
    package let lockedOut: Set<UserName>
    /// What every wrong password costs: as much as the most expensive hash of the file, whether the user exists or not.
    package private(set) var effort = PasswordEffort()
    private var known: [[UInt8]: PasswordHash] = [:]
    private let key: [UInt8]
    /// Makes up the data that SCRAM sends about users who do not exist. It depends on the file and not on this process:
    /// data that changed with each start would tell who does not exist.
    private let scramKey: [UInt8]
    /// The iteration counts of all users who can use SCRAM, in order.
    private let scramIterations: [Int]

    /// - Parameters:
    ///   - key: random, and secret.
    ///   - earlier: the file as it was read before.
    package init(_ file: PasswordFile, key: [UInt8], earlier: PasswordBook? = nil) {
        self.key = key
        self.hashes = file.hashes
        self.lockedOut = Set(file.lockedOut.map { UserName($0.user) })
        self.scramKey = Self.scramKey(file)
        self.scramIterations = self.hashes.values.compactMap { $0.scram?.iterations }.sorted()
        self.effort = self.hashes.values.reduce(PasswordEffort()) { $0.joined(with: $1.effort) }
        if self.hashes.isEmpty { self.effort.sha256Rounds = PasswordHash.defaultIterations }
        guard let earlier else { return }
        let hashes = Set(self.hashes.values)
        self.known = earlier.known.filter { hashes.contains($0.value) }
    }

    /// Made of the first two hashes. No single user knows both, and changes of the file seldom touch them, as new users
    /// come last.
    private static func scramKey(_ file: PasswordFile) -> [UInt8] {
        let hashes = file.users.lazy.compactMap { file.hash(of: $0)?.description }.prefix(2)
        return Array(SHA256.hash(data: Array("dunlin: users who do not exist\n\(hashes.joined(separator: "\n"))".utf8)))
    }

    /// The hash that the password is known to match; nil if it is not known.
    package func known(user: String, password: [UInt8]) -> PasswordHash? {
        guard let hash = self.known[self.digest(user, password)], self.hashes[UserName(user)] == hash else {
            return nil
        }
        return hash
    }

    package mutating func remember(user: String, password: [UInt8], hash: PasswordHash) {
        guard self.hashes[UserName(user)] == hash else { return }
        if self.known.count >= Self.knownMax { self.known.remove(at: self.known.startIndex) }
        self.known[self.digest(user, password)] = hash
    }

    private func digest(_ user: String, _ password: [UInt8]) -> [UInt8] {
        let name = Array(user.utf8)
        let length = withUnsafeBytes(of: UInt64(name.count).littleEndian) { Array($0) }
        return HMACSHA256.code(of: length + name + password, key: self.key)
    }

    /// What SCRAM needs for a user. For a user who does not exist it is made up, and always the same: a salt, the
    /// iteration count of some real user, and a verifier that no password matches.
    package func scramVerifier(for user: String) -> SCRAMVerifier {
        if let verifier = self.hashes[UserName(user)]?.scram { return verifier }
        let salt = HMACSHA256.code(of: Array("salt".utf8) + Array(user.utf8), key: self.scramKey).prefix(16)
        return SCRAMVerifier(salt: Array(salt), iterations: self.iterations(forUnknown: user))
    }

    private func iterations(forUnknown user: String) -> Int {
        guard !self.scramIterations.isEmpty else { return PasswordHash.defaultIterations }
        let code = HMACSHA256.code(of: Array("rounds".utf8) + Array(user.utf8), key: self.scramKey)
        // Choose by share of the whole, so that few names change when users come and go.
        let share = code.prefix(4).reduce(UInt64(0)) { $0 << 8 | UInt64($1) }
        return self.scramIterations[Int((share * UInt64(self.scramIterations.count)) >> 32)]
    }
}
