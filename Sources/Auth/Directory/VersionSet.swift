/// The state of one record: a multi-value register that remembers every version it has replaced.
///
/// Merging is commutative, associative and idempotent. It uses neither clocks nor node identities, so a wrong clock,
/// an old backup or a cloned disk cannot bring a replaced version back.
struct VersionSet: Sendable {
    struct Version: Sendable {
        var id: UInt128
        var content: DirectoryContent

        /// Orders versions by identifier, then by content. Only a cloned random generator can repeat an identifier.
        func precedes(_ other: Version) -> Bool {
            guard self.id == other.id else { return self.id < other.id }
            return self.content.bytes.lexicographicallyPrecedes(other.content.bytes)
        }
    }

    /// The versions that have not been replaced, in strictly ascending order. None of their identifiers is in
    /// `replaced`.
    var current: [Version] = []
    /// The identifiers of all replaced versions, in strictly ascending order.
    var replaced: [UInt128] = []
    /// See `DirectoryAccount.deletionStamp`.
    var deletionStamp: Int64 = 0

    /// Whether a user or role counts as deleted.
    var isDeleted: Bool { self.current.isEmpty || self.current.contains { $0.content.isDeleted } }

    var hasConflict: Bool { self.current.dropFirst().contains { $0.content != self.current[0].content } }

    /// The current versions of a user; empty if the user is deleted.
    var users: [DirectoryUser] { self.isDeleted ? [] : self.current.compactMap { $0.content.user } }

    var rules: [DirectoryRole] { self.current.compactMap { $0.content.rules } }

    var bans: [DirectoryBan] { self.current.compactMap { $0.content.ban } }

    /// The version that lasts longest, which wins over shorter ones and over a concurrent deletion.
    var longestBan: DirectoryBan? { self.bans.max { ($0.expiresAt ?? Int64.max) < ($1.expiresAt ?? Int64.max) } }

    /// Replaces all current versions, with one new version for each distinct content.
    mutating func replace(with contents: [DirectoryContent], using generator: inout some RandomNumberGenerator) {
        self.replaced = Self.union(self.replaced, self.current.map { $0.id }, by: <)
        self.current = []
        for content in contents where !self.current.contains(where: { $0.content == content }) {
            var id: UInt128
            repeat {
                let high: UInt64 = generator.next()
                let low: UInt64 = generator.next()
                id = UInt128(high) << 64 | UInt128(low)
            } while self.hasReplaced(id)
            self.current.append(Version(id: id, content: content))
        }
        self.current.sort { $0.precedes($1) }
    }

    func merged(with other: VersionSet) -> VersionSet {
        var result: VersionSet = VersionSet()
        result.replaced = Self.union(self.replaced, other.replaced, by: <)
        let versions: [Version] = Self.union(self.current, other.current) { $0.precedes($1) }
        result.current = versions.filter { !result.hasReplaced($0.id) }
        result.deletionStamp = max(self.deletionStamp, other.deletionStamp)
        return result
    }

    func hasReplaced(_ id: UInt128) -> Bool {
        var low: Int = 0
        var high: Int = self.replaced.count
        while low < high {
            let middle: Int = (low + high) / 2
            if self.replaced[middle] == id { return true }
            if self.replaced[middle] < id { low = middle + 1 } else { high = middle }
        }
        return false
    }

    private static func union<Element>(
        _ left: [Element],
        _ right: [Element],
        by precedes: (Element, Element) -> Bool
    ) -> [Element] {
        var result: [Element] = []
        for element in (left + right).sorted(by: precedes) {
            if let last = result.last, !precedes(last, element) { continue }
            result.append(element)
        }
        return result
    }
}
