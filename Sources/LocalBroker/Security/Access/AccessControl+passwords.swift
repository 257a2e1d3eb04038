import NIOPosix
import Protocol
import Synchronization

/// Checks passwords against the directory and the password files.
extension AccessControl {
    func passwordPath(_ passwords: AccessFile) -> String? { passwords.resolved(self.configuration.passwordFile) }

    /// The hashes that a user's password must all match. Empty if no password works; nil if the name is unknown.
    func requiredHashes(of user: String, in passwords: AccessFile) -> [PasswordHash]? {
        if let hashes: [PasswordHash] = self.directory.passwordHashes(of: user) { return hashes }
        guard let path: String = self.passwordPath(passwords) else { return nil }
        return self.state.withLock { (state: inout State) -> [PasswordHash]? in
            if let hash: PasswordHash = state.passwords[path]?.hashes[UserName(user)] { return [hash] }
            return state.passwords[path]?.lockedOut.contains(UserName(user)) == true ? [] : nil
        }
    }

    /// Accepts a password that has been verified before. Returns nil for any other password.
    func cachedResult(user: String, password: [UInt8], _ passwords: AccessFile) -> LoginResult? {
        guard let hashes: [PasswordHash] = self.requiredHashes(of: user, in: passwords),
            self.verifiedPasswords.contains(password, for: hashes)
        else { return nil }
        return .accepted(AcceptedClient(userName: user), .password(hashes))
    }

    func passwordResult(
        _ request: AuthenticationRequest,
        _ password: [UInt8],
        _ passwords: AccessFile
    ) async -> LoginResult {
        let user: String = request.userName ?? ""
        let hashes: [PasswordHash] = self.requiredHashes(of: user, in: passwords) ?? []
        guard await self.verify(password, of: user, hashes, passwords, from: request.origin),
            // The password may have changed meanwhile.
            self.isInForce(.password(hashes), userName: user, passwords: passwords)
        else {
            let reason: String = self.directory.account(named: user)?.lockReason ?? "wrong user name or password"
            return .refused(.badUserNameOrPassword, "client refused: \(reason)")
        }
        self.verifiedPasswords.insert(password, for: hashes)
        return .accepted(AcceptedClient(userName: user), .password(hashes))
    }

    private func verify(
        _ password: [UInt8],
        of user: String,
        _ hashes: [PasswordHash],
        _ passwords: AccessFile,
        from origin: AddressOrigin?
    ) async -> Bool {
        guard let effort: PasswordEffort = self.effort(passwords), let pool = self.pool else { return false }
        let attempt: UInt128 = self.refusedPasswords.attempt(
            user: user,
            password: password,
            source: self.passwordPath(passwords)
        )
        guard !self.refusedPasswords.contains(attempt, for: hashes) else {
            // A cached refusal does no hashing, so a random delay must hide the timing of the user lookup. The sleep
            // throws only if the client has disconnected.
            try? await Task.sleep(for: .microseconds(Int.random(in: 20_000...60_000)))
            return false
        }
        let isRight = await self.scheduler.run(for: origin) {
            // This throws if the client has disconnected or the broker is stopping. The result is then not needed.
            try? await pool.runIfActive {
                if !hashes.isEmpty, hashes.allSatisfy({ $0.matches(password: password) }) { return true }
                // A wrong password takes the same time whether the user exists or not, and whatever the number of
                // rounds.
                effort.remaining(after: hashes.first?.effort).spend(on: password)
                self.refusedPasswords.insert(attempt, for: hashes)
                return false
            }
        }
        return isRight == true
    }

    /// The cost of the most expensive hash; nil if the listener has no source of passwords.
    private func effort(_ passwords: AccessFile) -> PasswordEffort? {
        let directory: PasswordEffort? = self.directory.passwordEffort
        guard let path: String = self.passwordPath(passwords),
            let file: PasswordEffort = self.state.withLock({ $0.passwords[path]?.effort })
        else { return directory }
        return directory?.joined(with: file) ?? file
    }

    // MARK: SCRAM

    /// The reason code for a failed SCRAM exchange. With a directory, disabled and deleted users get 0x86. All other
    /// failures then get 0x86 too, so that a client cannot tell the cases apart.
    var scramFailure: ReasonCode { self.configuration.usesDirectory ? .badUserNameOrPassword : .notAuthorized }

    /// A user's verifier, or a decoy that no password matches.
    func scramVerifier(for user: String, passwords: AccessFile) -> SCRAMVerifier {
        let hashes: [PasswordHash]? = self.requiredHashes(of: user, in: passwords)
        // A user with several hashes gets a decoy, because one SCRAM exchange can prove a password for only one salt.
        if let hashes, hashes.count == 1, let verifier: SCRAMVerifier = hashes[0].scram { return verifier }
        if !self.configuration.usesDirectory, let path: String = self.passwordPath(passwords),
            let decoy: SCRAMVerifier = self.state.withLock({ $0.passwords[path]?.scramVerifier(for: user) })
        {
            return decoy
        }
        return self.directory.scramDecoy(for: user)
    }

    /// The result for a client that has proved its password by SCRAM with this verifier.
    func loginResult(provedBy verifier: SCRAMVerifier, user: String, passwords: AccessFile) -> LoginResult {
        let hashes: [PasswordHash] = self.requiredHashes(of: user, in: passwords) ?? []
        guard hashes.count == 1, hashes[0].scram == verifier else {
            return .refused(self.scramFailure, "client refused: the password has changed")
        }
        return .accepted(AcceptedClient(userName: user), .password(hashes))
    }
}
