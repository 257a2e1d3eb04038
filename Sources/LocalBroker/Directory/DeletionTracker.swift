/// Detects deletions of users, even if the name was added again before this node heard of the deletion.
struct DeletionTracker: Sendable {
    /// Only of users that have ever been deleted.
    private var stamps: [UserName: Int64] = [:]
    private var hasSeenUsers: Bool = false

    /// - Returns: the users whose sessions must end.
    mutating func onChanged(_ users: [RecordHistory]) -> Set<UserName> {
        var deleted: Set<UserName> = []
        for record in users {
            let stamp: Int64 = record.deletionStamp
            let name: UserName = UserName(record.name)
            if record.isDeleted { deleted.insert(name) }
            guard stamp > self.stamps[name] ?? 0 else { continue }
            self.stamps[name] = stamp
            // The first records that a node loads or receives contain deletions that are older than its sessions.
            if self.hasSeenUsers { deleted.insert(name) }
        }
        if !users.isEmpty { self.hasSeenUsers = true }
        return deleted
    }
}
