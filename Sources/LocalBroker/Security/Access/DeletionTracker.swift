import NIOCore

/// Detects deletions of users, even if the name was added again before this node heard of the deletion.
struct DeletionTracker: Sendable {
    /// The latest deletion stamp of each user that has ever been deleted.
    private var stamps: [UserName: Int64] = [:]
    private var hasSeenUsers: Bool = false
    /// The stamps whose deletions have been applied to the sessions; nil until the node has users.
    private var applied: [UserName: Int64]?
    /// When this process learned of each deletion that ended sessions.
    private(set) var learnedAt: [UserName: NIODeadline] = [:]

    /// The stamp of the user's latest deletion that has been applied; nil until the node has users. All the user's
    /// sessions on this node were created after that deletion.
    func appliedStamp(of user: UserName) -> Int64? { self.applied.map { $0[user] ?? 0 } }

    /// Records that the sessions of all users that `onChanged` has returned are being ended.
    mutating func onApplied() {
        if self.hasSeenUsers { self.applied = self.stamps }
    }

    /// - Returns: the users whose sessions must end.
    mutating func onChanged(_ users: [RecordHistory], now: NIODeadline) -> Set<UserName> {
        var deleted: Set<UserName> = []
        for record in users {
            let stamp: Int64 = record.deletionStamp
            let name: UserName = UserName(record.name)
            if record.isDeleted { deleted.insert(name) }
            guard stamp > self.stamps[name] ?? 0 else { continue }
            self.stamps[name] = stamp
            // The first records that a node loads or receives may show deletions that are older than its sessions. If
            // such a user has been added again, the sessions must not end.
            guard self.hasSeenUsers else { continue }
            deleted.insert(name)
            self.learnedAt[name] = now
        }
        if !users.isEmpty { self.hasSeenUsers = true }
        return deleted
    }
}
