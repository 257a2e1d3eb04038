/// A user's effective state: the access that all of its concurrent versions allow.
package struct DirectoryAccount: Equatable, Sendable {
    package let name: String
    /// Zero if the user was never deleted. Otherwise the time of the last deletion by the deleting node's clock,
    /// raised if necessary so that each deletion increases it.
    ///
    /// The stamp survives re-creating the user, so a node that receives both changes at once still notices the
    /// deletion.
    package let deletionStamp: Int64
    /// The user's concurrent versions; empty if the user is deleted.
    let versions: [DirectoryUser]

    package var isDeleted: Bool { self.versions.isEmpty }

    package var isDisabled: Bool { self.versions.contains { $0.isDisabled } }

    /// The roles that affect the user's permissions: those of any version.
    package var roles: [String] { TextSet.unique(self.versions.flatMap { $0.roles }) }

    /// The distinct hashes, in a stable order. A password must match all of them; if there are none, none is valid.
    package var passwordHashes: [PasswordHash] {
        var hashes: [PasswordHash] = []
        for user in self.versions {
            // A hash in an unknown format matches no password.
            guard let text = user.passwordHash, let hash = try? PasswordHash(text) else { return [] }
            if !hashes.contains(hash) { hashes.append(hash) }
        }
        return hashes.sorted { $0.description < $1.description }
    }

    /// Whether the user exists, is enabled, and may use the client identifier.
    package func allowsLogin(clientID: [UInt8]) -> Bool {
        !self.isDeleted && !self.isDisabled
            && self.versions.allSatisfy { $0.clientID?.utf8.elementsEqual(clientID) ?? true }
    }
}
