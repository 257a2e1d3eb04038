extension Directory {
    /// A page ends early once its records have reached this size.
    private static let listingBytesMax: Int = 512 * 1024

    /// The users whose names follow `after`, in byte order.
    package func users(after: String? = nil, limit: Int) -> DirectoryListing<ListedUser> {
        let keys: some Sequence<DirectoryKey> = self.buckets.lazy.flatMap { $0.keys }.filter { $0.kind == .user }
        let page: Selection = self.select(keys, after: after.map(DirectoryKey.user), limit: limit) { key in
            !self.versions(of: key).isDeleted
        }
        let items: [ListedUser] = page.keys.map { key in
            let users: [DirectoryUser] = self.versions(of: key).users
            return ListedUser(
                name: key.name,
                roles: TextSet.intersection(users.map { $0.roles }),
                clientID: users.compactMap { $0.clientID }.first,
                disabled: users.contains { $0.isDisabled },
                conflict: self.index.conflicts.contains(key)
            )
        }
        return DirectoryListing(items: items, next: page.next?.name, total: self.userCount)
    }

    /// The roles whose names follow `after`, in byte order.
    package func roles(after: String? = nil, limit: Int) -> DirectoryListing<ListedRole> {
        let start: DirectoryKey? = after.map(DirectoryKey.role)
        let page: Selection = self.select(self.index.roles.keys, after: start, limit: limit) { self.hasRole($0.name) }
        let items: [ListedRole] = page.keys.map { key in
            let rules: [DirectoryRole] = self.index.roles[key]?.rules ?? []
            return ListedRole(
                name: key.name,
                read: Self.commonPatterns(rules.map { $0.read }),
                write: Self.commonPatterns(rules.map { $0.write }),
                deny: TextSet.unique(rules.flatMap { $0.deny }),
                conflict: self.index.conflicts.contains(key)
            )
        }
        return DirectoryListing(items: items, next: page.next?.name, total: self.roleCount)
    }

    /// The active bans on clients, then users, then addresses.
    ///
    /// - Parameter after: `KIND:VALUE`. Any other text starts at the beginning.
    package func bans(after: String? = nil, limit: Int, now: Int64) -> DirectoryListing<ListedBan> {
        var start: DirectoryKey?
        for kind in BanKind.allCases {
            guard let bytes = after?.utf8, bytes.starts(with: "\(kind.rawValue):".utf8) else { continue }
            start = .ban(kind, String(decoding: bytes.dropFirst(kind.rawValue.utf8.count + 1), as: UTF8.self))
        }
        let active: [DirectoryKey] = self.index.bans.compactMap { $0.value.isActive(now: now) ? $0.key : nil }
        let page: Selection = self.select(active, after: start, limit: limit) { _ in true }
        let items: [ListedBan] = page.keys.compactMap { key in
            guard let kind = key.kind.banKind, let ban = self.index.bans[key] else { return nil }
            let remaining: Int64? = ban.expiresAt.map { $0 - max(0, now) }
            return ListedBan(
                kind: kind,
                value: key.name,
                seconds: remaining.map { (milliseconds: Int64) -> Int in Int(clamping: (milliseconds - 1) / 1000 + 1) },
                reason: ban.reason,
                conflict: self.index.conflicts.contains(key)
            )
        }
        let next: String? = page.next == nil ? nil : items.last.map { "\($0.kind.rawValue):\($0.value)" }
        return DirectoryListing(items: items, next: next, total: active.count)
    }

    /// The listed records whose versions disagree, sorted.
    package func conflicts(now: Int64) -> [DirectoryKey] {
        self.index.conflicts.filter { $0.kind.banKind == nil || self.index.bans[$0]?.isActive(now: now) == true }
            .sorted()
    }

    private typealias Selection = (keys: [DirectoryKey], next: DirectoryKey?)

    /// Finds the smallest keys in one pass, without sorting or decoding the whole directory.
    private func select(
        _ keys: some Sequence<DirectoryKey>,
        after: DirectoryKey?,
        limit: Int,
        isListed: (DirectoryKey) -> Bool
    ) -> Selection {
        let limit: Int = max(1, min(limit, self.recordCount))
        var candidates: [DirectoryKey] = []
        var bound: DirectoryKey?
        for key in keys {
            if let after, key <= after { continue }
            if let bound, key > bound { continue }
            if isListed(key) { candidates.append(key) }
            guard candidates.count > 2 * limit else { continue }
            candidates = Array(candidates.sorted().prefix(limit + 1))
            bound = candidates.last
        }
        var selected: [DirectoryKey] = []
        var bytes: Int = 0
        for key in candidates.sorted() {
            guard selected.count < limit, bytes < Self.listingBytesMax else { return (selected, selected.last) }
            selected.append(key)
            bytes += self.record(for: key)?.bytes.count ?? 0
        }
        return (selected, nil)
    }

    private static func commonPatterns(_ versions: [[String]]) -> [String] {
        let lists: [[[UInt8]]] = versions.map { patterns in patterns.map { Array($0.utf8) } }
        let common: [[UInt8]] = lists.dropFirst().reduce(lists.first ?? [], DirectoryPermissions.intersection)
        return common.map { String(decoding: $0, as: UTF8.self) }
    }
}
