/// For applications that keep the hashes of their users in a database of their own.
///
/// Store `description`, and read it with `init(_:)`. Hashing takes about 0.1 s of CPU time, so these methods hash only
/// a few passwords at a time, on dedicated threads.
extension PasswordHash {
    /// A hash that matches no password, and takes as long to verify as one with the default number of iterations.
    ///
    /// Verify the passwords of unknown users against it, so that timing does not reveal which users exist.
    public static let dummy: PasswordHash = PasswordHash(
        verifier: SCRAMVerifier(salt: Self.randomSalt(), iterations: Self.defaultIterations)
    )

    /// Hashes a password with a new random salt, without blocking the caller's thread.
    ///
    /// - Parameter iterations: The number of PBKDF2 iterations, clamped to `iterationsRange`.
    /// - Throws: `CancellationError` if the task is cancelled before hashing starts.
    public static func hash(
        _ password: String,
        iterations: Int = Self.defaultIterations
    ) async throws(CancellationError) -> PasswordHash {
        let hash = await PasswordHashPool.shared.run { Self.make(password: password, iterations: iterations) }
        guard let hash else { throw CancellationError() }
        return hash
    }

    /// Verifies a password without blocking the caller's thread.
    ///
    /// - Returns: `false` if the password does not match, or the task is cancelled before verification starts.
    public func verify(_ password: [UInt8]) async -> Bool {
        await PasswordHashPool.shared.run { self.matches(password: password) } ?? false
    }
}
