/// One version of a user.
package struct DirectoryUser: Equatable, Codable, Sendable, CustomStringConvertible {
    /// The text of a `PasswordHash`; nil if the user needs a certificate or token.
    package var passwordHash: String?
    package var roles: [String]
    /// The only client identifier that the user may connect with; nil allows any.
    package var clientID: String?
    package var isDisabled: Bool

    package init(passwordHash: String? = nil, roles: [String] = [], clientID: String? = nil, isDisabled: Bool = false) {
        self.passwordHash = passwordHash
        self.roles = roles
        self.clientID = clientID
        self.isDisabled = isDisabled
    }

    /// Omits the hash.
    package var description: String { "DirectoryUser(roles: \(self.roles), isDisabled: \(self.isDisabled))" }

    package static func == (left: DirectoryUser, right: DirectoryUser) -> Bool {
        left.passwordHash == right.passwordHash && left.isDisabled == right.isDisabled
            && left.clientID.map(UserName.init) == right.clientID.map(UserName.init)
            && TextSet.equal(left.roles, right.roles)
    }
}

/// One version of a role. Filters may contain `%c` and `%u`; their order does not matter.
package struct DirectoryRole: Equatable, Codable, Sendable {
    /// The role of clients without a user name.
    package static let anonymousName: String = "anonymous"
    /// The role of users imported without an ACL. While it has no rules, users with only this role are treated like
    /// users from a password file.
    package static let unrestrictedName: String = "unrestricted-import"

    package var read: [String]
    package var write: [String]
    package var deny: [String]

    package init(read: [String] = [], write: [String] = [], deny: [String] = []) {
        self.read = read
        self.write = write
        self.deny = deny
    }

    package static func == (left: DirectoryRole, right: DirectoryRole) -> Bool {
        TextSet.equal(left.read, right.read) && TextSet.equal(left.write, right.write)
            && TextSet.equal(left.deny, right.deny)
    }
}

/// One version of a ban.
package struct DirectoryBan: Equatable, Sendable {
    /// Unix time in milliseconds; nil for a permanent ban.
    package var expiresAt: Int64?
    package var reason: String?

    func isActive(now: Int64) -> Bool { now < self.expiresAt ?? .max }
}

/// The value of one version of a record.
enum DirectoryContent: Equatable, Sendable {
    /// A tombstone. A role's tombstone keeps the deny rules, which still apply to users granted the role concurrently.
    case deleted(deny: [String])
    case user(DirectoryUser)
    case role(DirectoryRole)
    case ban(DirectoryBan)

    var isDeleted: Bool { if case .deleted = self { true } else { false } }
    var user: DirectoryUser? { if case .user(let user) = self { user } else { nil } }
    var ban: DirectoryBan? { if case .ban(let ban) = self { ban } else { nil } }

    /// The rules of a role or of its tombstone.
    var rules: DirectoryRole? {
        switch self {
        case .role(let role): role
        case .deleted(let deny): DirectoryRole(deny: deny)
        case .user, .ban: nil
        }
    }

    var bytes: [UInt8] {
        var encoder: DirectoryEncoder = DirectoryEncoder()
        encoder.write(self)
        return encoder.bytes
    }
}
