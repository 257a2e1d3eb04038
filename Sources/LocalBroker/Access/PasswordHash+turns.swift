/// For applications that keep the hashes of their users in a database of their own.
///
/// Store `description`, and read it with `init(_:)`. Hashing takes about a tenth of a second of a core. Here it takes turns:
/// only a few passwords are hashed at a time, on threads that nothing else needs.
extension PasswordHash {
    /// Matches no password, and takes as long to find that out as a hash with the default number of rounds. Verify a password
    /// against this one if there is no such user: then the time does not tell who exists.
    public static let nobody = PasswordHash(
        verifier: SCRAMVerifier(salt: Self.randomSalt(), iterations: Self.defaultIterations)
    )

    /// Hashes a password with a new random salt, as `make` does, but without holding the caller's thread.
    ///
    /// - Parameter iterations: rounds of PBKDF2, clamped to 4096…10,000,000.
    /// - Throws: `CancellationError` if the task is cancelled before it is the password's turn.
    public static func hash(
        _ password: String,
        iterations: Int = Self.defaultIterations
    ) async throws(CancellationError) -> PasswordHash {
        let hash = await PasswordTurns.shared.run { Self.make(password: password, iterations: iterations) }
        guard let hash else { throw CancellationError() }
        return hash
    }

    /// Whether this is the password, as `matches` says it, but without holding the caller's thread: for authenticators.
    ///
    /// - Returns: also false if the task is cancelled before it is the password's turn. Nobody waits for the answer then.
    public func verify(_ password: [UInt8]) async -> Bool {
        await PasswordTurns.shared.run { self.matches(password: password) } ?? false
    }
}
