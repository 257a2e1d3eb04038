import Protocol

/// The topic filters that apply to one client, with `%c` and `%u` replaced. A topic that matches `deny` is refused.
package struct DirectoryPermissions: Equatable, Sendable {
    /// Bounds the work of one intersection. Filters beyond it are dropped, which only narrows access.
    private static let comparisonsMax: Int = 4096

    package var read: [[UInt8]] = []
    package var write: [[UInt8]] = []
    package var deny: [[UInt8]] = []

    /// Allows nothing.
    package init() {}

    init(_ role: DirectoryRole, clientID: [UInt8], userName: [UInt8]?) {
        func filters(_ patterns: [String], isDeny: Bool) -> [[UInt8]] {
            patterns.compactMap {
                TopicPattern.filter(Array($0.utf8), clientID: clientID, userName: userName, isDeny: isDeny)
            }
        }
        self.read = filters(role.read, isDeny: false)
        self.write = filters(role.write, isDeny: false)
        self.deny = filters(role.deny, isDeny: true)
    }

    /// Allows what every version allows, and nothing if there is no version.
    init(allowedByAll versions: [DirectoryPermissions]) {
        self = versions.first ?? DirectoryPermissions()
        for other in versions.dropFirst() {
            self.read = Self.intersection(self.read, other.read)
            self.write = Self.intersection(self.write, other.write)
            self.deny = Self.unique(self.deny + other.deny)
        }
    }

    /// Combines the rules of several roles.
    init(combining roles: [DirectoryPermissions]) {
        self = roles.first ?? DirectoryPermissions()
        guard roles.count > 1 else { return }
        self.read = Self.unique(roles.flatMap { $0.read })
        self.write = Self.unique(roles.flatMap { $0.write })
        self.deny = Self.unique(roles.flatMap { $0.deny })
    }

    private static func unique(_ filters: [[UInt8]]) -> [[UInt8]] {
        var seen: Set<[UInt8]> = []
        return filters.filter { seen.insert($0).inserted }
    }

    static func intersection(_ left: [[UInt8]], _ right: [[UInt8]]) -> [[UInt8]] {
        let common: Set<[UInt8]> = Set(left).intersection(right)
        var result: [[UInt8]] = left.filter(common.contains)
        let others: [[UInt8]] = right.filter { !common.contains($0) }
        var budget: Int = Self.comparisonsMax
        for filter in left where !common.contains(filter) {
            result += others.prefix(budget).compactMap { FilterRelation.intersection(filter, $0) }
            budget = max(0, budget - others.count)
        }
        return Self.unique(result)
    }
}
