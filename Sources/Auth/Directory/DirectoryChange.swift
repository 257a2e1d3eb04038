import Support

/// A request to change the directory. It carries password hashes, never passwords.
package enum DirectoryChange: Equatable, Codable, Sendable, CustomStringConvertible {
    case addUser(name: String, user: DirectoryUser)
    case setPassword(name: String, hash: String)
    case setDisabled(name: String, isDisabled: Bool)
    case deleteUser(name: String)
    case grant(name: String, role: String)
    case revoke(name: String, role: String)
    /// Creates the user, or updates the given fields.
    case updateUser(name: String, update: DirectoryUserUpdate)
    case setRole(name: String, role: DirectoryRole)
    case deleteRole(name: String)
    /// Creates the role, or replaces the given lists.
    case updateRole(name: String, read: [String]?, write: [String]?, deny: [String]?)
    /// Creates or replaces the ban. Without `seconds` it is permanent.
    case addBan(kind: BanKind, value: String, seconds: Int?, reason: String?)
    case deleteBan(kind: BanKind, value: String)
    /// Creates the ban, or updates the given fields of an active one.
    case updateBan(kind: BanKind, value: String, seconds: Int?, reason: String?)
    case importBatch(DirectoryImport)

    /// The records that the change may write.
    package var keys: [DirectoryKey] {
        switch self {
        case .addUser(let name, _), .setPassword(let name, _), .setDisabled(let name, _), .deleteUser(let name),
            .grant(let name, _), .revoke(let name, _), .updateUser(let name, _):
            [.user(name)]
        case .setRole(let name, _), .deleteRole(let name), .updateRole(let name, _, _, _):
            [.role(name)]
        case .addBan(let kind, let value, _, _), .deleteBan(let kind, let value), .updateBan(let kind, let value, _, _):
            [.ban(kind, value)]
        case .importBatch(let batch):
            batch.roles.map { DirectoryKey.role($0.name) } + batch.users.map { DirectoryKey.user($0.name) }
        }
    }

    package var isBan: Bool {
        switch self {
        case .addBan, .deleteBan, .updateBan: true
        default: false
        }
    }

    /// A summary for the audit log, with escaped names and without hashes.
    package var description: String {
        switch self {
        case .addUser(_, let user): "add \(self.keys[0]) with roles \(summary(user.roles))"
        case .setPassword: "change the password of \(self.keys[0])"
        case .setDisabled(_, let isDisabled): "\(isDisabled ? "disable" : "enable") \(self.keys[0])"
        case .deleteUser, .deleteRole, .deleteBan: "delete \(self.keys[0])"
        case .grant(_, let role): "grant \(DirectoryKey.role(role)) to \(self.keys[0])"
        case .revoke(_, let role): "revoke \(DirectoryKey.role(role)) from \(self.keys[0])"
        case .updateUser(_, let update): "set \(self.keys[0]) (\(update))"
        case .setRole(_, let role): "set \(self.keys[0]) (\(summary(role.read, role.write, role.deny)))"
        case .updateRole(_, let read, let write, let deny): "set \(self.keys[0]) (\(summary(read, write, deny)))"
        case .addBan(_, _, let seconds, _), .updateBan(_, _, let seconds, _):
            "set \(self.keys[0])\(seconds.map { " for \($0) s" } ?? "")"
        case .importBatch(let batch):
            "import users (\(batch.users.count)) and roles (\(batch.roles.count)): \(summary(self.keys.map(\.name)))"
        }
    }
}

private func summary(_ names: [String]) -> String {
    let shown: [String] = names.prefix(32).map(\.logged)
    let rest: [String] = names.count > shown.count ? ["\(names.count - shown.count) more"] : []
    return "[\((shown + rest).joined(separator: ", "))]"
}

private func summary(_ read: [String]?, _ write: [String]?, _ deny: [String]?) -> String {
    let lists: [(String, [String]?)] = [("read", read), ("write", write), ("deny", deny)]
    return lists.compactMap { name, filters in filters.map { "\(name) \(summary($0))" } }.joined(separator: ", ")
}

/// A change to an optional field.
package enum DirectoryField: Equatable, Codable, Sendable {
    case keep
    case clear
    case set(String)

    func applied(to value: String?) -> String? {
        switch self {
        case .keep: value
        case .clear: nil
        case .set(let text): text
        }
    }
}

/// The fields of a user to change.
package struct DirectoryUserUpdate: Equatable, Codable, Sendable, CustomStringConvertible {
    package var passwordHash: DirectoryField
    package var roles: [String]?
    package var clientID: DirectoryField
    package var isDisabled: Bool?

    package init(
        passwordHash: DirectoryField = .keep,
        roles: [String]? = nil,
        clientID: DirectoryField = .keep,
        isDisabled: Bool? = nil
    ) {
        self.passwordHash = passwordHash
        self.roles = roles
        self.clientID = clientID
        self.isDisabled = isDisabled
    }

    /// Omits the hash.
    package var description: String {
        var fields: [String] = []
        if self.passwordHash != .keep { fields.append("password") }
        if let roles = self.roles { fields.append("roles \(summary(roles))") }
        if case .set(let id) = self.clientID { fields.append("client identifier '\(id.logged)'") }
        if self.clientID == .clear { fields.append("any client identifier") }
        if let isDisabled = self.isDisabled { fields.append(isDisabled ? "disabled" : "enabled") }
        return fields.isEmpty ? "no fields" : fields.joined(separator: ", ")
    }

    func applied(to user: DirectoryUser) -> DirectoryUser {
        DirectoryUser(
            passwordHash: self.passwordHash.applied(to: user.passwordHash),
            roles: self.roles ?? user.roles,
            clientID: self.clientID.applied(to: user.clientID),
            isDisabled: self.isDisabled ?? user.isDisabled
        )
    }
}

/// Roles and users to create atomically. Names that the directory has ever held are skipped.
///
/// The batch is refused if a new user has a role that is missing, or that the batch defines differently from the
/// directory. The user would otherwise get permissions that the imported file did not give.
package struct DirectoryImport: Equatable, Codable, Sendable {
    package struct Role: Equatable, Codable, Sendable {
        package var name: String
        package var role: DirectoryRole

        package init(name: String, role: DirectoryRole) {
            self.name = name
            self.role = role
        }
    }

    package struct User: Equatable, Codable, Sendable {
        package var name: String
        package var user: DirectoryUser

        package init(name: String, user: DirectoryUser) {
            self.name = name
            self.user = user
        }
    }

    package var roles: [Role]
    package var users: [User]

    package init(roles: [Role] = [], users: [User] = []) {
        self.roles = roles
        self.users = users
    }
}
