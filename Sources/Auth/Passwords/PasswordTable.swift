import Crypto
import Support

/// The users of a password file. This type performs no I/O.
package struct PasswordTable: Sendable {
    package private(set) var hashes: [UserName: PasswordHash] = [:]
    /// Users whose hash is unusable. No other source may authenticate them.
    package let lockedOut: Set<UserName>
    /// The cost of every failed login, whether or not the user exists. It equals that of the file's most expensive
    /// hash.
    package private(set) var effort = PasswordEffort()
    /// The key from which fake SCRAM data for unknown users is derived. It depends on the file and not on this process,
    /// because data that changed with each start would reveal which users do not exist.
    private let scramKey: [UInt8]
    /// The iteration counts of all users who can use SCRAM, in order.
    private let scramIterations: [Int]

    package init(_ file: PasswordFile) {
        self.hashes = file.hashes
        self.lockedOut = Set(file.lockedOut.map { UserName($0.user) })
        self.scramKey = Self.scramKey(file)
        self.scramIterations = self.hashes.values.compactMap { $0.scram?.iterations }.sorted()
        self.effort = self.hashes.values.reduce(PasswordEffort()) { $0.joined(with: $1.effort) }
        if self.hashes.isEmpty { self.effort.sha256Rounds = PasswordHash.defaultIterations }
    }

    /// Derives the key from the first two hashes. No single user knows both, and they rarely change, because new users
    /// are appended.
    private static func scramKey(_ file: PasswordFile) -> [UInt8] {
        let hashes = file.users.lazy.compactMap { file.hash(of: $0)?.description }.prefix(2)
        return Array(SHA256.hash(data: Array("dunlin: users who do not exist\n\(hashes.joined(separator: "\n"))".utf8)))
    }

    /// The user's SCRAM verifier. An unknown user gets a stable fake one, with a derived salt, the iteration count of
    /// some real user, and keys that no password matches.
    package func scramVerifier(for user: String) -> SCRAMVerifier {
        if let verifier = self.hashes[UserName(user)]?.scram { return verifier }
        let salt = HMACSHA256.code(of: Array("salt".utf8) + Array(user.utf8), key: self.scramKey).prefix(16)
        return SCRAMVerifier(salt: Array(salt), iterations: self.iterations(forUnknown: user))
    }

    private func iterations(forUnknown user: String) -> Int {
        guard !self.scramIterations.isEmpty else { return PasswordHash.defaultIterations }
        let code = HMACSHA256.code(of: Array("rounds".utf8) + Array(user.utf8), key: self.scramKey)
        // The index is computed by scaling instead of by a remainder, so that few unknown names get a different
        // iteration count when users are added or removed.
        let share = code.prefix(4).reduce(UInt64(0)) { $0 << 8 | UInt64($1) }
        return self.scramIterations[Int((share * UInt64(self.scramIterations.count)) >> 32)]
    }
}
