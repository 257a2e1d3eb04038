import DunlinClusterCore

/// The share groups with persistent members that one peer has withdrawn while some subscription table was out of date.
///
/// The members may have migrated to a node whose new routes are not known yet. Each group therefore keeps a route
/// without members to the peer, which forwards what it receives. The broker uses that route only if the group has no
/// other, and never for records that it has received from other nodes.
struct DepartedShares {
    private static let countMax: Int = 10_000

    /// The interests of the groups in the peer's table that have had a persistent member.
    private var persistent: [[UInt8]: UInt8] = [:]
    private var departed: [[UInt8]: UInt8] = [:]

    init(table: [TableChange]) {
        for entry in table where entry.isShared { self.note(entry) }
    }

    var isEmpty: Bool { self.departed.isEmpty }

    /// Converts changes of the peer's table to changes of the broker's routes.
    mutating func routes(forChanges changes: [TableChange], isStale: () -> Bool) -> [TableChange] {
        var routes: [TableChange] = changes
        for (index, change) in changes.enumerated() where change.isShared {
            if change.interest == nil {
                self.withdraw(change.filter, isStale: isStale)
                routes[index] = TableChange(filter: change.filter, interest: self.departed[change.filter])
            } else {
                self.note(change)
            }
        }
        return routes
    }

    /// The routes that the broker needs in addition to a snapshot of the peer's table.
    mutating func routes(besides table: [TableChange], isStale: () -> Bool) -> [TableChange] {
        var missing: Set<[UInt8]> = Set(self.persistent.keys)
        for entry in table where entry.isShared {
            missing.remove(entry.filter)
            self.note(entry)
        }
        for filter in missing { self.withdraw(filter, isStale: isStale) }
        return self.departed.map { TableChange(filter: $0.key, interest: $0.value) }
    }

    /// Forgets the withdrawn groups, and returns the changes that remove their routes.
    mutating func release() -> [TableChange] {
        defer { self.departed = [:] }
        return self.departed.keys.map { TableChange(filter: $0, interest: nil) }
    }

    private mutating func note(_ entry: TableChange) {
        self.departed[entry.filter] = nil
        if let interest = entry.interest, interest & TableChange.persistentBit != 0 {
            self.persistent[entry.filter] = interest
        }
    }

    private mutating func withdraw(_ filter: [UInt8], isStale: () -> Bool) {
        guard let interest = self.persistent.removeValue(forKey: filter) else { return }
        if self.departed.count < Self.countMax, isStale() { self.departed[filter] = interest }
    }
}
