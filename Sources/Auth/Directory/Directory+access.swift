extension Directory {
    /// The user of that name, who may be deleted; nil if the directory has never held the name.
    package func account(named name: String) -> DirectoryAccount? {
        guard let versions = self.record(for: .user(name))?.versions else { return nil }
        return DirectoryAccount(name: name, deletionStamp: versions.deletionStamp, versions: versions.users)
    }

    package func hasRole(_ name: String) -> Bool { self.index.roles[.role(name)]?.isDeleted == false }

    /// Whether one of the user's roles has not reached this node, so that the user's permissions are unknown.
    package func lacksRole(of account: DirectoryAccount) -> Bool {
        account.versions.contains { user in user.roles.contains { self.index.roles[.role($0)] == nil } }
    }

    /// Whether the user was imported from a password file without an ACL, and has not been given a role since.
    package func isUnrestricted(_ account: DirectoryAccount) -> Bool {
        let name: String = DirectoryRole.unrestrictedName
        guard !account.isDeleted, account.versions.allSatisfy({ $0.roles == [name] }), self.hasRole(name) else {
            return false
        }
        return self.index.roles[.role(name)]?.rules.allSatisfy { $0 == DirectoryRole() } == true
    }

    /// The permissions that a user's roles give. This does not check whether the user may log in.
    package func permissions(of account: DirectoryAccount, clientID: [UInt8]) -> DirectoryPermissions {
        let name: [UInt8] = Array(account.name.utf8)
        return DirectoryPermissions(allowedByAll: account.versions.map { self.permissions($0.roles, clientID, name) })
    }

    package func anonymousPermissions(clientID: [UInt8]) -> DirectoryPermissions {
        self.permissions([DirectoryRole.anonymousName], clientID, nil)
    }

    private func permissions(_ roles: [String], _ clientID: [UInt8], _ userName: [UInt8]?) -> DirectoryPermissions {
        var parts: [DirectoryPermissions] = []
        for name in roles {
            // A role that has not reached this node yet might deny anything.
            guard let role = self.index.roles[.role(name)], !role.rules.isEmpty else { return DirectoryPermissions() }
            let versions: [DirectoryPermissions] = role.rules.map {
                DirectoryPermissions($0, clientID: clientID, userName: userName)
            }
            parts.append(DirectoryPermissions(allowedByAll: versions))
        }
        return DirectoryPermissions(combining: parts)
    }

    /// The cost of the most expensive password hashes.
    package var passwordEffort: PasswordEffort {
        PasswordEffort(
            sha256Rounds: self.index.sha256Rounds.keys.max() ?? 0,
            sha512Rounds: self.index.sha512Rounds.keys.max() ?? 0
        )
    }

    /// How many SCRAM verifiers have each iteration count.
    package var scramIterations: [Int: Int] { self.index.sha256Rounds }

    /// Whether there is any ban, even an expired one.
    package var hasBans: Bool { !self.index.bans.isEmpty }

    /// The active ban on exactly this value.
    package func ban(_ kind: BanKind, _ value: String, now: Int64) -> DirectoryBan? {
        self.index.bans[.ban(kind, value)].flatMap { $0.isActive(now: now) ? $0 : nil }
    }

    /// Whether an active ban applies to a client.
    ///
    /// - Parameter address: 4 or 16 bytes in network order.
    package func isBanned(clientID: String?, userName: String?, address: [UInt8]?, now: Int64) -> Bool {
        guard self.hasBans else { return false }
        if let clientID, self.ban(.client, clientID, now: now) != nil { return true }
        if let userName, self.ban(.user, userName, now: now) != nil { return true }
        guard let address, let host = AddressRange(bytes: address, prefixLength: address.count * 8) else {
            return false
        }
        return self.index.prefixLengths.keys.contains { length in
            guard let range = AddressRange(bytes: host.bytes, prefixLength: length) else { return false }
            return self.index.addressBans[range]?.isActive(now: now) ?? false
        }
    }
}
