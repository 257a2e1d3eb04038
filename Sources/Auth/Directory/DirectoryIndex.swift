/// Data derived from the records and updated with each one, so that no login or change scans the directory.
struct DirectoryIndex: Sendable {
    struct Role: Sendable {
        var isDeleted: Bool
        /// The role's ACL rules, with one element for each of its current versions.
        var rules: [DirectoryRole]
    }

    private(set) var userCount: Int = 0
    private(set) var hasHeldUsers: Bool = false
    private(set) var roleCount: Int = 0
    /// All roles, including deleted ones.
    private(set) var roles: [DirectoryKey: Role] = [:]
    /// How many users have each role in any version.
    private(set) var grants: [DirectoryKey: Int] = [:]
    /// The longest-lasting version of each ban, including expired bans.
    private(set) var bans: [DirectoryKey: DirectoryBan] = [:]
    private(set) var addressBans: [AddressRange: DirectoryBan] = [:]
    /// How many address bans have each prefix length.
    private(set) var prefixLengths: [Int: Int] = [:]
    /// Records whose versions disagree, except deleted users and roles.
    private(set) var conflicts: Set<DirectoryKey> = []
    /// How many password hashes have each iteration count.
    private(set) var sha256Rounds: [Int: Int] = [:]
    private(set) var sha512Rounds: [Int: Int] = [:]

    mutating func update(_ key: DirectoryKey, from old: VersionSet?, to new: VersionSet) {
        switch key.kind {
        case .user:
            self.hasHeldUsers = true
            if let old { self.count(old.users, by: -1) }
            self.count(new.users, by: 1)
        case .role:
            if old?.isDeleted == false { self.roleCount -= 1 }
            if !new.isDeleted { self.roleCount += 1 }
            self.roles[key] = Role(isDeleted: new.isDeleted, rules: new.rules)
        case .clientBan, .userBan, .addressBan:
            let ban: DirectoryBan? = new.longestBan
            self.bans[key] = ban
            guard key.kind == .addressBan, let range = AddressRange(key.name) else { break }
            if self.addressBans[range] != nil { self.prefixLengths.adjust(range.prefixLength, by: -1) }
            if ban != nil { self.prefixLengths.adjust(range.prefixLength, by: 1) }
            self.addressBans[range] = ban
        }
        if new.hasConflict, key.kind.banKind != nil || !new.isDeleted {
            self.conflicts.insert(key)
        } else if old != nil {
            self.conflicts.remove(key)
        }
    }

    private mutating func count(_ versions: [DirectoryUser], by step: Int) {
        guard !versions.isEmpty else { return }
        self.userCount += step
        for role in TextSet.unique(versions.flatMap { $0.roles }) { self.grants.adjust(.role(role), by: step) }
        for user in versions {
            guard let hash = user.passwordHash else { continue }
            if let rounds = Self.rounds(in: hash, after: "SCRAM-SHA-256$") {
                self.sha256Rounds.adjust(rounds, by: step)
            } else {
                self.sha512Rounds.adjust(Self.rounds(in: hash, after: "$7$") ?? 1, by: step)
            }
        }
    }

    /// Reads only the iteration count, because decoding every hash would slow down a node's start.
    private static func rounds(in hash: String, after prefix: String) -> Int? {
        guard hash.hasPrefix(prefix) else { return nil }
        let digits: Substring.UTF8View = hash.utf8.dropFirst(prefix.utf8.count).prefix { byte in
            byte != UInt8(ascii: ":") && byte != UInt8(ascii: "$")
        }
        return Int(Substring(digits)).flatMap { PasswordHash.mosquittoIterationsRange.contains($0) ? $0 : nil }
    }
}

extension Dictionary where Value == Int {
    /// Changes a count, and removes it at zero.
    fileprivate mutating func adjust(_ key: Key, by step: Int) {
        let count: Int = self[key, default: 0] + step
        self[key] = count == 0 ? nil : count
    }
}
