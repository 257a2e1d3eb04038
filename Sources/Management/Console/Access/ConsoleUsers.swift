import LocalBroker

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The users who may log in at this node, and the sources of their passwords.
struct ConsoleUsers: Sendable {
    struct Account: Sendable {
        var permission: ConsolePermission
        /// The user's password hashes, at least one. Concurrent changes in the directory leave several, and a password
        /// must match them all.
        var hashes: [PasswordHash]

        /// A fingerprint that changes with the password. It cannot be used to test guesses, because it does not reveal
        /// the salt.
        var credential: SecretHash { SecretHash(self.hashes.map(\.description).sorted().joined(separator: "\n")) }
    }

    private enum DirectoryEntry: Sendable {
        case absent
        case revoked
        case active([PasswordHash])
    }

    var permissions: [UserName: ConsolePermission] = [:]
    var passwords: PasswordFile?
    /// Nil until a node is attached.
    var directory: SharedDirectory?
    /// Whether the directory's users can log in. The directory's bans always apply.
    var usesDirectory: Bool = false

    /// Returns nil if the user may not log in. A name that the directory has ever held is not looked up in the password
    /// file.
    func account(of name: String) -> Account? {
        guard let permission: ConsolePermission = self.permissions[UserName(name)] else { return nil }
        switch self.entry(of: name) {
        case .revoked: return nil
        case .active(let hashes): return hashes.isEmpty ? nil : Account(permission: permission, hashes: hashes)
        case .absent: return self.passwords?.hash(of: name).map { Account(permission: permission, hashes: [$0]) }
        }
    }

    /// Whether the user is banned, disabled or deleted, which applies to every node.
    func isRevoked(_ name: String) -> Bool {
        guard case .revoked = self.entry(of: name) else { return false }
        return true
    }

    private func entry(of name: String) -> DirectoryEntry {
        guard let shared: SharedDirectory = self.directory else { return .absent }
        let now: Int64 = Int64(Date().timeIntervalSince1970 * 1000)
        return shared.read { (directory: Directory) -> DirectoryEntry in
            if directory.ban(.user, name, now: now) != nil { return .revoked }
            guard self.usesDirectory, let account = directory.account(named: name) else { return .absent }
            return account.isDeleted || account.isDisabled ? .revoked : .active(account.passwordHashes)
        }
    }
}
