import Logging
import NIOCore
import Protocol
import Support
import Synchronization

/// Why a client may not connect or stay connected.
struct Revocation {
    let reason: ReasonCode
    /// The text for the log.
    let explanation: String
    let level: Logger.Level

    init(_ reason: ReasonCode, _ explanation: String, _ level: Logger.Level = .warning) {
        self.reason = reason
        self.explanation = explanation
        self.level = level
    }
}

/// Looks up clients in the directory, and keeps the state that this node derives from it. Safe on any thread.
final class DirectoryAccess: Sendable {
    let contents: SharedDirectory = SharedDirectory()
    /// Whether users and roles apply. Bans always do.
    let hasUsers: Bool
    private let key: [UInt8]
    private let tracker: Mutex<DeletionTracker> = Mutex(DeletionTracker())
    /// The key from which decoy SCRAM salts are derived: the lowest version identifier of any user. It is secret, is
    /// equal on all nodes, survives a restart, and rarely changes. Decoy salts without these properties would reveal
    /// which users do not exist.
    private let decoyKey: Mutex<UInt128?> = Mutex(nil)
    private let areUsersAnnounced = Atomic<Bool>(false)

    /// - Parameter key: a random secret, from which decoy salts are derived until the directory has users.
    init(hasUsers: Bool, key: [UInt8]) {
        self.hasUsers = hasUsers
        self.key = key
    }

    /// Whether the node's data or its cluster has users, although the node is not configured to use them.
    var ignoresUsers: Bool {
        guard !self.hasUsers else { return false }
        let areAnnounced: Bool = self.areUsersAnnounced.load(ordering: .acquiring)
        guard self.contents.mayHaveRecords else { return areAnnounced }
        return self.contents.read { $0.hasHeldUsers ? $0.userCount > 0 : areAnnounced }
    }

    /// Records that a member has announced users, whose records may take a while to arrive. Returns true the first
    /// time.
    func onUsersAnnounced() -> Bool { !self.areUsersAnnounced.exchange(true, ordering: .acquiringAndReleasing) }

    /// Updates the derived state, and returns what the shards have to check.
    func onChanged(_ keys: some Sequence<DirectoryKey>) -> DirectoryImpact {
        var impact: DirectoryImpact = DirectoryImpact()
        impact.endsOpenAccess = self.ignoresUsers
        var users: [RecordHistory] = []
        let directory: Directory = self.contents.read { $0 }
        for key in keys {
            if key.kind.banKind != nil {
                impact.hasBans = true
            } else if self.hasUsers, key.kind == .role {
                impact.hasRoles = true
            } else if self.hasUsers, let record: DirectoryRecord = directory.record(for: key) {
                impact.users.insert(UserName(key.name))
                users.append(RecordHistory(record))
            }
        }
        impact.deletedUsers = self.tracker.withLock { $0.onChanged(users, now: .now()) }
        if let lowest: UInt128 = users.lazy.map({ $0.lowestIdentifier }).min() {
            self.decoyKey.withLock { $0 = min($0 ?? lowest, lowest) }
        }
        return impact
    }

    // MARK: Deleted users

    func onDeletionsApplied() {
        self.tracker.withLock { $0.onApplied() }
    }

    /// See `DeletionTracker.appliedStamp`.
    func appliedStamp(of user: UserName?) -> Int64? {
        guard self.hasUsers, let user else { return nil }
        return self.tracker.withLock { $0.appliedStamp(of: user) }
    }

    func learnedOfDeletion(of user: UserName, after time: NIODeadline) -> Bool {
        self.tracker.withLock { $0.learnedAt[user] ?? .distantPast } > time
    }

    // MARK: Lookups

    /// - Parameter now: the wall clock in milliseconds; read only if there are bans.
    func isBanned(clientID: String?, userName: String?, address: SocketAddress?, now: () -> UInt64) -> Bool {
        guard self.contents.mayHaveRecords else { return false }
        return self.contents.read { (directory: Directory) -> Bool in
            guard directory.hasBans else { return false }
            let bytes: [UInt8] = address?.withIPBytes { [UInt8]($0) } ?? []
            return directory.isBanned(
                clientID: clientID,
                userName: userName,
                address: bytes.isEmpty ? nil : bytes,
                now: Int64(clamping: now())
            )
        }
    }

    func ban(clientID: String?, userName: String?, address: SocketAddress?, now: () -> UInt64) -> Revocation? {
        guard self.isBanned(clientID: clientID, userName: userName, address: address, now: now) else { return nil }
        return Revocation(.banned, "its client ID, user name or address is banned", .info)
    }

    /// Why a user's account prevents this login; nil if it does not. The check applies to every client with the name of
    /// a directory user, however it was authenticated.
    func lock(clientID: String, userName: String?) -> Revocation? {
        guard let account: DirectoryAccount = self.account(named: userName) else { return nil }
        guard account.allowsLogin(clientID: Array(clientID.utf8)) else {
            return Revocation(
                .badUserNameOrPassword,
                account.lockReason ?? "the user is restricted to another client ID"
            )
        }
        // Refuse the client while one of its roles is missing, because its messages would be denied and dropped.
        guard self.lacksRole(of: account) else { return nil }
        return Revocation(.serverBusy, "one of the user's roles has not reached this node yet")
    }

    /// Nil if the directory has never held the name.
    func account(named name: String?) -> DirectoryAccount? {
        guard self.hasUsers, let name else { return nil }
        return self.contents.read { $0.account(named: name) }
    }

    func lacksRole(of account: DirectoryAccount) -> Bool { self.contents.read { $0.lacksRole(of: account) } }

    /// Whether roles apply to a user, or to anonymous clients, and this node has them all.
    func knowsRoles(of user: String?) -> Bool {
        guard let user, !user.isEmpty else {
            return self.contents.read { $0.hasHeld(.role(DirectoryRole.anonymousName)) }
        }
        return self.account(named: user).map { !self.lacksRole(of: $0) } ?? false
    }

    /// Whether a user's permissions may depend on records that this node has yet to receive.
    func awaitsPermissions(of user: String?) -> Bool {
        guard self.hasUsers else { return false }
        return self.account(named: user).map { self.lacksRole(of: $0) } ?? self.contents.read { $0.isEmpty }
    }

    /// What a client's roles allow and deny; nil if roles do not apply to it, as to a name without an account.
    func permissions(of account: DirectoryAccount?, userName: String?, clientID: String) -> DirectoryPermissions? {
        guard self.hasUsers, account != nil || (userName ?? "").isEmpty else { return nil }
        // Large roles are compiled outside the lock.
        let directory: Directory = self.contents.read { $0 }
        guard let account else { return directory.anonymousPermissions(clientID: Array(clientID.utf8)) }
        if directory.isUnrestricted(account) { return nil }
        return directory.permissions(of: account, clientID: Array(clientID.utf8))
    }

    // MARK: Passwords

    var passwordEffort: PasswordEffort? { self.hasUsers ? self.contents.read { $0.passwordEffort } : nil }

    /// Empty if no password works; nil if the directory has never held the name.
    func passwordHashes(of user: String) -> [PasswordHash]? {
        guard let account: DirectoryAccount = self.account(named: user) else { return nil }
        return account.lockReason == nil ? account.passwordHashes : []
    }

    /// A verifier that no password matches, with a stable salt and the iteration count of some real user.
    func scramDecoy(for user: String) -> SCRAMVerifier {
        let identifier: UInt128? = self.decoyKey.withLock { $0 }
        let key: [UInt8] = identifier.map { Array(String($0).utf8) } ?? self.key
        let code: [UInt8] = HMACSHA256.code(of: Array("decoy \(user)".utf8), key: key)
        let salt: [UInt8] = Array(code.prefix(16))
        let counts: [Int: Int] = self.contents.read { $0.scramIterations }
        let share: UInt64 = code.suffix(4).reduce(UInt64(0)) { $0 << 8 | UInt64($1) }
        let total: Int = counts.values.reduce(0, +)
        var position: Int = Int((share * UInt64(total)) >> 32)
        for iterations in counts.keys.sorted() {
            position -= counts[iterations] ?? 0
            if position < 0 { return SCRAMVerifier(salt: salt, iterations: iterations) }
        }
        return SCRAMVerifier(salt: salt, iterations: PasswordHash.defaultIterations)
    }
}

extension DirectoryAccount {
    /// Why no credentials of this user are accepted, for the log.
    var lockReason: String? {
        if self.isDeleted { return "the user was deleted" }
        return self.isDisabled ? "the user is disabled" : nil
    }
}
