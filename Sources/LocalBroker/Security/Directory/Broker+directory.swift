import NIOConcurrencyHelpers

extension Broker {
    /// The users, roles and bans that this broker enforces.
    package var directory: SharedDirectory { self.shared.access.directory.contents }

    /// Whether the node's data or its cluster has users, although the node is not configured to use them.
    package var ignoresUsers: Bool { self.shared.access.directory.ignoresUsers }

    /// Stops admitting unauthenticated clients as soon as a member announces users, without waiting for their records.
    package func onUsersAnnounced() {
        guard self.shared.access.directory.onUsersAnnounced(), self.ignoresUsers else { return }
        self.endOpenAccess()
    }

    /// Disconnects the clients that were admitted only because this node's settings restrict nobody.
    func endOpenAccess() {
        self.shared.access.warnAboutMissingSettings()
        let sweep = DirectorySweep(impact: DirectoryImpact(endsOpenAccess: true)) {}
        for mailbox in self.shared.mailboxes { mailbox.post(.command { sweep.start(on: $0) }) }
    }

    /// The users that would lose access to all topics through an import. They get no role, and currently log in with
    /// the imported password on a listener without an ACL.
    package func unrestrictedUsers(in batch: DirectoryImport) -> Set<UserName> {
        let access: AccessControl = self.shared.access
        let files: [AccessFile] = self.shared.configuration.listeners
            .filter { $0.aclFile.resolved(access.configuration.aclFile) == nil }.map { $0.passwordFile }
        var names: Set<UserName> = []
        for entry in batch.users where entry.user.roles.isEmpty && access.directory.account(named: entry.name) == nil {
            let hashes: [PasswordHash] = files.flatMap { access.requiredHashes(of: entry.name, in: $0) ?? [] }
            if hashes.contains(where: { $0.description == entry.user.passwordHash }) {
                names.insert(UserName(entry.name))
            }
        }
        return names
    }

    /// Applies changed records to existing clients and sessions, and returns when all shards have done so. It does not
    /// wait for storage. Call it after every update of `directory`, including the initial load.
    package func directoryDidChange(_ keys: some Sequence<DirectoryKey>) async {
        let impact: DirectoryImpact = self.shared.access.directory.onChanged(keys)
        guard impact.affectsPermissions || impact.hasBans || impact.endsOpenAccess else { return }
        if impact.endsOpenAccess { self.shared.access.warnAboutMissingSettings() }
        defer { self.shared.access.directory.onDeletionsApplied() }
        let remaining: NIOLockedValueBox<Int> = NIOLockedValueBox(self.shared.shardCount)
        _ = await self.shared.requests.request { (respond: @escaping @Sendable (Bool) -> Void) in
            let sweep: DirectorySweep = DirectorySweep(impact: impact) {
                let isLast: Bool = remaining.withLockedValue { (count: inout Int) -> Bool in
                    count -= 1
                    return count == 0
                }
                if isLast { respond(true) }
            }
            for mailbox in self.shared.mailboxes { mailbox.post(.command { sweep.start(on: $0) }) }
        }
    }
}
