/// Works out what a change writes. It does not modify the directory, so a refused change has no effect.
struct DirectoryPlanner {
    /// The contents that replace all current versions of a record.
    struct Write {
        var key: DirectoryKey
        var contents: [DirectoryContent]
    }

    let directory: Directory
    let now: Int64

    /// A change that alters no field is still written, because it must outweigh a concurrent change elsewhere.
    func writes(for change: DirectoryChange) throws(DirectoryRefusal) -> [Write] {
        try change.validate()
        switch change {
        case .addUser(let name, let user):
            return [try self.addUser(name, user)]
        case .setPassword(let name, let hash):
            return [try self.editUser(name) { $0.passwordHash = hash }]
        case .setDisabled(let name, let isDisabled):
            return [try self.editUser(name) { $0.isDisabled = isDisabled }]
        case .deleteUser(let name):
            _ = try self.existing(.user(name))
            return [Write(key: .user(name), contents: [.deleted(deny: [])])]
        case .grant(let name, let role):
            let write: Write = try self.editUser(name) { user in
                // The unrestricted role is removed, because revoking the new role would otherwise allow everything
                // again.
                user.roles.removeAll { $0 == DirectoryRole.unrestrictedName }
                user.roles.append(role)
            }
            try self.requireRoles([role])
            return [write]
        case .revoke(let name, let role):
            let write: Write = try self.editUser(name) { user in user.roles.removeAll { UserName($0) == UserName(role) }
            }
            try self.requireRoles([role], unlessGrantedTo: name)
            return [write]
        case .updateUser(let name, let update):
            if self.directory.versions(of: .user(name)).isDeleted {
                return [try self.addUser(name, update.applied(to: DirectoryUser()))]
            }
            try self.requireRoles(update.roles ?? [], unlessGrantedTo: name)
            return [try self.editUser(name) { $0 = update.applied(to: $0) }]
        case .setRole(let name, let role):
            return [try self.setRole(name, [role])]
        case .updateRole(let name, let read, let write, let deny):
            let versions: VersionSet = self.directory.versions(of: .role(name))
            let roles: [DirectoryRole] = (versions.isDeleted ? [DirectoryRole()] : versions.rules).map { role in
                DirectoryRole(read: read ?? role.read, write: write ?? role.write, deny: deny ?? role.deny)
            }
            return [try self.setRole(name, roles)]
        case .deleteRole(let name):
            return [try self.deleteRole(name)]
        case .addBan(let kind, let value, let seconds, let reason):
            return [self.setBan(.ban(kind, value), updating: [], seconds: seconds, reason: reason)]
        case .updateBan(let kind, let value, let seconds, let reason):
            let key: DirectoryKey = .ban(kind, value)
            let active: [DirectoryBan] = self.directory.versions(of: key).bans.filter { $0.isActive(now: self.now) }
            return [self.setBan(key, updating: active, seconds: seconds, reason: reason)]
        case .deleteBan(let kind, let value):
            // An expired ban can be deleted too, because it is still active on a node whose clock is behind.
            let key: DirectoryKey = .ban(kind, value)
            guard !self.directory.versions(of: key).bans.isEmpty else { throw Self.missing(key) }
            return [Write(key: key, contents: [.deleted(deny: [])])]
        case .importBatch(let batch):
            return try self.importBatch(batch)
        }
    }

    private func addUser(_ name: String, _ user: DirectoryUser) throws(DirectoryRefusal) -> Write {
        guard self.directory.versions(of: .user(name)).isDeleted else {
            throw DirectoryRefusal(.conflict, "\(DirectoryKey.user(name)) already exists")
        }
        try self.requireRoles(user.roles)
        try self.requireRoom(users: 1)
        return try self.newUser(name, user)
    }

    private func newUser(_ name: String, _ user: DirectoryUser) throws(DirectoryRefusal) -> Write {
        var user: DirectoryUser = user
        user.roles = TextSet.unique(user.roles)
        try self.checkSize(.user(user), of: .user(name))
        return Write(key: .user(name), contents: [.user(user)])
    }

    private func editUser(_ name: String, _ edit: (inout DirectoryUser) -> Void) throws(DirectoryRefusal) -> Write {
        var write: Write = Write(key: .user(name), contents: [])
        for old in try self.existing(write.key).users {
            var user: DirectoryUser = old
            edit(&user)
            user.roles = TextSet.unique(user.roles)
            // Only new roles can make a user grow without bound. Other edits may be revocations.
            if TextSet.intersection([user.roles, old.roles]).count < user.roles.count {
                try self.checkSize(.user(user), of: write.key)
            }
            write.contents.append(.user(user))
        }
        return write
    }

    private func setRole(_ name: String, _ roles: [DirectoryRole]) throws(DirectoryRefusal) -> Write {
        if !self.directory.hasRole(name) { try self.requireRoom(roles: 1) }
        var write: Write = Write(key: .role(name), contents: [])
        for var role in roles {
            role.read = TextSet.unique(role.read)
            role.write = TextSet.unique(role.write)
            role.deny = TextSet.unique(role.deny)
            try self.checkSize(.role(role), of: write.key)
            write.contents.append(.role(role))
        }
        return write
    }

    private func deleteRole(_ name: String) throws(DirectoryRefusal) -> Write {
        let key: DirectoryKey = .role(name)
        let deny: [String] = try self.existing(key).rules.flatMap { $0.deny }
        if let count = self.directory.index.grants[key] {
            let users: String = count == 1 ? "1 user" : "\(count) users"
            throw DirectoryRefusal(.conflict, "\(key) is in use by \(users); revoke it first")
        }
        return Write(key: key, contents: [.deleted(deny: TextSet.unique(deny))])
    }

    private func setBan(_ key: DirectoryKey, updating bans: [DirectoryBan], seconds: Int?, reason: String?) -> Write {
        var write: Write = Write(key: key, contents: [])
        for var ban in bans.isEmpty ? [DirectoryBan()] : bans {
            if let seconds {
                let duration: Int64 = Int64(seconds) * 1000
                ban.expiresAt = min(max(0, self.now), Int64.max - duration) + duration
            }
            if let reason { ban.reason = reason.isEmpty ? nil : reason }
            write.contents.append(.ban(ban))
        }
        return write
    }

    private func importBatch(_ batch: DirectoryImport) throws(DirectoryRefusal) -> [Write] {
        var writes: [Write] = []
        var seen: Set<DirectoryKey> = []
        var differing: Set<DirectoryKey> = []
        for entry in batch.roles where seen.insert(.role(entry.name)).inserted {
            guard let held = self.directory.index.roles[.role(entry.name)] else {
                writes.append(try self.setRole(entry.name, [entry.role]))
                continue
            }
            if held.isDeleted || held.rules.contains(where: { $0 != entry.role }) {
                differing.insert(.role(entry.name))
            }
        }
        let roleCount: Int = writes.count
        for entry in batch.users {
            let key: DirectoryKey = .user(entry.name)
            guard !self.directory.hasHeld(key), seen.insert(key).inserted else { continue }
            if let role = entry.user.roles.map(DirectoryKey.role).first(where: differing.contains) {
                throw DirectoryRefusal(.conflict, "cannot import \(key): \(role) was deleted or has different rules")
            }
            try self.requireRoles(entry.user.roles.filter { !seen.contains(.role($0)) })
            writes.append(try self.newUser(entry.name, entry.user))
        }
        try self.requireRoom(users: writes.count - roleCount, roles: roleCount)
        return writes
    }

    private func existing(_ key: DirectoryKey) throws(DirectoryRefusal) -> VersionSet {
        let versions: VersionSet = self.directory.versions(of: key)
        guard !versions.isDeleted else { throw Self.missing(key) }
        return versions
    }

    /// Refuses the change if a role does not exist, unless `user` already has that role. A user can have a deleted role
    /// if the grant and the deletion were concurrent, and may then keep or lose it.
    private func requireRoles(_ roles: [String], unlessGrantedTo user: String? = nil) throws(DirectoryRefusal) {
        let granted: [String] = user.flatMap { self.directory.account(named: $0)?.roles } ?? []
        for role in roles where !self.directory.hasRole(role) {
            guard granted.contains(where: { UserName($0) == UserName(role) }) else {
                throw DirectoryRefusal(.invalid, "\(DirectoryKey.role(role)) does not exist")
            }
        }
    }

    private func requireRoom(users: Int = 0, roles: Int = 0) throws(DirectoryRefusal) {
        let limit: Int = self.directory.limits.recordsMax
        if users > 0, self.directory.userCount + users > limit {
            throw DirectoryRefusal(.conflict, "the user directory is limited to \(limit) users")
        }
        if roles > 0, self.directory.roleCount + roles > limit {
            throw DirectoryRefusal(.conflict, "the user directory is limited to \(limit) roles")
        }
    }

    private func checkSize(_ content: DirectoryContent, of key: DirectoryKey) throws(DirectoryRefusal) {
        let limit: Int = self.directory.limits.recordBytesMax
        guard key.name.utf8.count + content.bytes.count <= limit else {
            throw DirectoryRefusal(.invalid, "\(key) would exceed the limit of \(limit) bytes")
        }
    }

    private static func missing(_ key: DirectoryKey) -> DirectoryRefusal {
        DirectoryRefusal(.notFound, "\(key) does not exist")
    }
}
