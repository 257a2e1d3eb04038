import Support

extension DirectoryChange {
    /// Checks everything that does not depend on the directory's contents.
    package func validate() throws(DirectoryRefusal) {
        for key in self.keys { try Self.check(key) }
        switch self {
        case .addUser(let name, let user):
            try Self.check(user, named: name)
        case .setPassword(let name, let hash):
            try Self.check(DirectoryUser(passwordHash: hash), named: name)
        case .updateUser(let name, let update):
            try Self.check(update.applied(to: DirectoryUser()), named: name)
        case .setRole(_, let role):
            try Self.check(role)
        case .updateRole(_, let read, let write, let deny):
            try Self.check(DirectoryRole(read: read ?? [], write: write ?? [], deny: deny ?? []))
        case .addBan(_, _, let seconds, let reason), .updateBan(_, _, let seconds, let reason):
            if let seconds, !(1...DirectoryLimits.banSecondsMax).contains(Int64(seconds)) {
                throw DirectoryRefusal(
                    .invalid,
                    "a ban must last between 1 and \(DirectoryLimits.banSecondsMax) seconds"
                )
            }
            if let reason, reason.utf8.count > DirectoryLimits.reasonBytesMax {
                throw DirectoryRefusal(.invalid, "the reason must not exceed \(DirectoryLimits.reasonBytesMax) bytes")
            }
        case .importBatch(let batch):
            for entry in batch.roles { try Self.check(entry.role) }
            for entry in batch.users { try Self.check(entry.user, named: entry.name) }
        case .setDisabled, .deleteUser, .grant, .revoke, .deleteRole, .deleteBan:
            break
        }
    }

    private static func check(_ key: DirectoryKey) throws(DirectoryRefusal) {
        switch key.kind {
        case .user, .userBan: try Self.check(key.name, as: "a user name")
        case .role: try Self.check(key.name, as: "a role name")
        case .clientBan: try Self.check(key.name, as: "a client identifier")
        case .addressBan:
            guard AddressRange(key.name) != nil else {
                throw DirectoryRefusal(.invalid, "'\(key.name.logged)' is not an IP address or CIDR range")
            }
        }
    }

    private static func check(_ user: DirectoryUser, named name: String) throws(DirectoryRefusal) {
        if let clientID = user.clientID { try Self.check(clientID, as: "a client identifier") }
        guard let hash = user.passwordHash else { return }
        // The parser's error is dropped because it describes a line of a password file.
        guard hash.utf8.count <= DirectoryLimits.hashBytesMax, (try? PasswordHash(hash)) != nil else {
            throw DirectoryRefusal(
                .invalid,
                "the password hash of \(DirectoryKey.user(name)) has an unsupported format"
            )
        }
    }

    private static func check(_ role: DirectoryRole) throws(DirectoryRefusal) {
        for filter in role.read + role.write + role.deny {
            try Self.check(filter, as: "a topic filter")
            guard TopicPattern.isValid(Array(filter.utf8)) else {
                throw DirectoryRefusal(.invalid, "'\(filter.logged)' is not a valid topic filter for a role")
            }
        }
    }

    private static func check(_ text: String, as subject: String) throws(DirectoryRefusal) {
        guard !text.isEmpty else { throw DirectoryRefusal(.invalid, "\(subject) must not be empty") }
        guard text.utf8.count <= DirectoryLimits.textBytesMax else {
            throw DirectoryRefusal(.invalid, "\(subject) must not exceed \(DirectoryLimits.textBytesMax) bytes")
        }
        guard !text.utf8.contains(0) else { throw DirectoryRefusal(.invalid, "\(subject) must not contain NUL") }
    }
}
