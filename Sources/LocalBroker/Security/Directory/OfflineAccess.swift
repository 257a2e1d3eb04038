import NIOCore

/// Applies the directory to wills and sessions that have no connection, and therefore no compiled rules.
struct OfflineAccess: Sendable {
    struct Owner: Sendable {
        var clientID: ClientID
        var userName: UserName?
    }

    private let access: AccessControl
    /// The directory when the replica was promoted; nil for a node's own sessions.
    ///
    /// No `DirectorySweep` runs on a promoted replica. The replica gains no new sessions, so every later deletion
    /// applies to all its sessions.
    private let atPromotion: Directory?
    /// When the replica last heard from its primary. Deletions since then apply too.
    private let lastContact: NIODeadline

    var directory: DirectoryAccess { self.access.directory }

    /// Returns nil if the node has no users.
    init?(_ access: AccessControl, isPromoted: Bool, lastContact: NIODeadline? = nil) {
        guard access.directory.hasUsers else { return nil }
        self.access = access
        self.lastContact = lastContact ?? .distantFuture
        self.atPromotion = isPromoted ? access.directory.contents.read { $0 } : nil
    }

    func isDeleted(_ user: UserName?) -> Bool {
        guard let account: DirectoryAccount = self.access.directory.account(named: user?.text) else { return false }
        if account.isDeleted { return true }
        if self.directory.learnedOfDeletion(of: UserName(account.name), after: self.lastContact) { return true }
        guard let earlier: DirectoryAccount = self.atPromotion?.account(named: account.name) else { return false }
        return earlier.isDeleted || earlier.deletionStamp < account.deletionStamp
    }

    /// Returns false if the owner's current permissions forbid a will's topic, regardless of its listener and
    /// credentials.
    func allowsWill(to topic: [UInt8], of owner: Owner) -> Bool {
        let user: String? = owner.userName?.text
        guard !owner.clientID.isBridge, self.access.directory.knowsRoles(of: user) else { return true }
        return self.access.listeners.possibleACLs.contains { (acl: AccessFile) -> Bool in
            let rules: TopicRules? = self.access.rules(
                clientID: owner.clientID.text,
                userName: user,
                grant: nil,
                acl: acl
            )
            guard let rules else { return true }
            // A grant may have allowed the topic. Grants are not stored, but they never override a denial, so only
            // denials are checked then. The pointer does not escape.
            return topic.withUnsafeBytes {
                self.access.configuration.mayGrant ? !rules.denied.match($0) : rules.allowsPublish(to: $0)
            }
        }
    }
}

extension Shard {
    /// A promoted replica uses the directory and rules of its host.
    var offlineAccess: OfflineAccess? {
        self.shared.configuration.promotion?.access ?? OfflineAccess(self.shared.access, isPromoted: false)
    }

    /// Whether a will's owner has lost the permission to publish it since connecting. The will of a deleted user is
    /// published, because its subscribers would otherwise take the client for online.
    func isRevoked(_ will: StoredWill, of owner: OfflineAccess.Owner) -> Bool {
        guard let access: OfflineAccess = self.offlineAccess else { return false }
        if access.isDeleted(owner.userName) { return false }
        // A hook may have moved the will to a topic that the client cannot publish to.
        return self.shared.configuration.hooks.isEmpty && !access.allowsWill(to: will.topic, of: owner)
    }
}
