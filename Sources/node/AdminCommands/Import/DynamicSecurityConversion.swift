import Dunlin
import Support

/// Converts mosquitto's dynamic security to users and roles, without granting access to any topic that mosquitto
/// denies.
struct DynamicSecurityConversion {
    private struct Role {
        var name: String
        var rules: DynamicSecurityRules
        var read: [ImportedFilter] = []
    }

    private static let defaultRole: String = "default"
    private static let anonymousRole: String = DirectoryRole.anonymousName
    private static let system: ImportedFilter = ImportedFilter("$SYS/#")
    /// Bounds the time and memory spent on intersecting subscribe rules with receive rules.
    private static let comparisonsMax: Int = 10_000_000

    private(set) var plan: ImportPlan = ImportPlan()
    private let defaults: DynamicSecurityFile.Defaults
    private var roles: [Role] = []
    /// Positions in `roles` by the name in the file.
    private var positions: [UserName: Int] = [:]
    private var takenNames: Set<UserName> = [UserName(Self.defaultRole), UserName(Self.anonymousRole)]
    /// The role names to grant for each combination of indices into `roles`.
    private var grants: [[Int]: [String]] = [:]
    /// The role, if one is needed, for each pair of a subscribing and a receiving role.
    private var pairs: [[Int]: String?] = [:]
    private var comparisons: Int = 0
    /// The roles in the plan, by name.
    private var permissions: [UserName: ImportedPermissions] = [:]

    init(_ file: DynamicSecurityFile) throws(ImportFailure) {
        self.defaults = file.defaults ?? DynamicSecurityFile.Defaults()
        self.addRole(Self.defaultRole, ImportedPermissions(read: self.defaultRead, write: self.defaultWrite))
        if !self.defaultRead.isEmpty || !self.defaultWrite.isEmpty {
            self.plan.notes.append("role 'default': topics that start with $ are not included, except for reading $SYS")
        }
        try self.addRoles(file)
        try self.addUsers(file)
        try self.addAnonymousRole(file)
    }

    private var defaultWrite: [ImportedFilter] { self.defaults.send == true ? [ImportedFilter("#")] : [] }

    private var defaultRead: [ImportedFilter] {
        self.defaults.subscribe == true && self.defaults.receive == true ? [ImportedFilter("#"), Self.system] : []
    }

    // MARK: Roles

    private mutating func addRoles(_ file: DynamicSecurityFile) throws(ImportFailure) {
        let sources: [DynamicSecurityFile.Role] = file.roles ?? []
        let substitutesNames: Bool = file.substitutesNames
        self.takenNames.formUnion(sources.map { UserName($0.rolename) })
        let readable: [ImportedFilter] = sources.flatMap { source -> [ImportedFilter] in
            let rules = DynamicSecurityRules(source, substitutesNames: substitutesNames, reservedRoots: [])
            return rules.subscribe + rules.receive
        }
        let roots: [ImportedFilter.Level] = Self.unique((self.defaultRead + readable).compactMap(\.reservedRoot))
        for source in sources {
            try self.countComparisons(roots.count * (source.acls?.count ?? 0))
            var role: Role = Role(
                name: source.rolename,
                rules: DynamicSecurityRules(source, substitutesNames: substitutesNames, reservedRoots: roots)
            )
            if [Self.defaultRole, Self.anonymousRole].contains(role.name) {
                role.name = self.unusedName("mosquitto-\(role.name)")
                self.note(source.rolename, "imported as '\(role.name)', because its name has a special meaning")
            }
            for text in role.rules.notes { self.note(role.name, text) }
            role.read = try self.readable(role.rules.subscribe, role.rules.receive, in: role.name)
            if self.defaultRead.isEmpty, role.rules.subscribe.contains(where: \.startsWithWildcard),
                !role.read.contains(Self.system)
            {
                self.note(role.name, "a filter that starts with a wildcard does not cover $SYS or other $ topics")
            }
            let plain = ImportedPermissions(read: role.read, write: role.rules.send, deny: role.rules.deny)
            var corrected: ImportedPermissions? = try self.correction(of: plain, [role.rules], includesDefaults: false)
            // Keep the denials that overlap none of this role's permissions, for users who get the role later.
            if let own: ImportedPermissions = corrected {
                corrected?.deny += plain.deny.filter { !(own.read + own.write).contains(where: $0.mayOverlap) }
            }
            self.addRole(role.name, corrected ?? plain)
            self.positions[UserName(source.rolename)] = self.roles.count
            self.roles.append(role)
        }
    }

    /// Anonymous clients have only one role, so it combines the defaults and all roles of the anonymous group.
    private mutating func addAnonymousRole(_ file: DynamicSecurityFile) throws(ImportFailure) {
        let wanted: UserName? = file.anonymousGroup.map { UserName($0) }
        let group: DynamicSecurityFile.Group? = file.groups?.first { UserName($0.groupname) == wanted }
        let rules: [DynamicSecurityRules] = self.resolve(group?.roles).map { self.roles[$0].rules }
        var read: [ImportedFilter] = self.defaultRead
        read += try self.readable(rules.flatMap(\.subscribe), rules.flatMap(\.receive), in: Self.anonymousRole)
        let write: [ImportedFilter] = self.defaultWrite + rules.flatMap(\.send)
        guard group != nil || !read.isEmpty || !write.isEmpty else { return }
        var permissions = ImportedPermissions(read: read, write: write, deny: rules.flatMap(\.deny))
        permissions = try self.correction(of: permissions, rules, includesDefaults: true) ?? permissions
        if !rules.allSatisfy(\.allowsWildcards) {
            permissions.read.removeAll(where: \.hasWildcard)
            self.note(Self.anonymousRole, "read filters with wildcards are omitted, because allowwildcardsubs is false")
        }
        self.note(Self.anonymousRole, "applies to clients without credentials on every listener that accepts them")
        self.addRole(Self.anonymousRole, permissions)
    }

    /// The permissions that result when the first matching rule decides, separately for subscribing, receiving and
    /// sending. Returns nil if they are equivalent to `plain`.
    ///
    /// - Parameter includesDefaults: whether to include what the defaults allow without any role.
    private mutating func correction(
        of plain: ImportedPermissions,
        _ roles: [DynamicSecurityRules],
        includesDefaults: Bool
    ) throws(ImportFailure) -> ImportedPermissions? {
        var entries: [DynamicSecurityRules.Entry] = roles.flatMap(\.entries)
        guard entries.contains(where: { !$0.allows }) else { return nil }
        try self.countComparisons(entries.count * entries.count)
        // A default that allows access also covers the `$` topics that the roles name. They are added separately,
        // because `#` does not match them.
        let named: [ImportedFilter] = roles.flatMap { $0.subscribe + $0.receive }
        let open: [ImportedFilter] =
            includesDefaults || self.defaultRead.isEmpty
            ? [ImportedFilter("#"), Self.system] + named.filter { $0.reservedRoot != nil } : named
        if self.defaults.subscribe == true { entries += open.map { .init(kind: .pattern, filter: $0) } }
        if self.defaults.receive == true { entries += open.map { .init(kind: .receive, filter: $0) } }
        if includesDefaults { entries += self.defaultWrite.map { .init(kind: .send, filter: $0) } }
        let exact = ImportedPermissions(firstMatchOf: entries)
        try self.countComparisons(exact.count * plain.count)
        return plain.includes(exact) && exact.includes(plain) ? nil : exact
    }

    /// The filters that a client may both subscribe to and receive, excluding those that the defaults alone allow.
    private mutating func readable(
        _ subscribe: [ImportedFilter],
        _ receive: [ImportedFilter],
        in role: String
    ) throws(ImportFailure) -> [ImportedFilter] {
        if self.defaults.subscribe == true || self.defaults.receive == true {
            return (self.defaults.receive == true ? subscribe : []) + (self.defaults.subscribe == true ? receive : [])
        }
        try self.countComparisons(subscribe.count * receive.count)
        var result: [ImportedFilter] = []
        for filter in subscribe {
            let common: [ImportedFilter] = receive.compactMap { filter.intersection($0) }
            guard !common.contains(filter) else {
                result.append(filter)
                continue
            }
            result += common
            if receive.count(where: filter.mayOverlap) > common.count {
                self.note(
                    role,
                    "the part of '\(filter.text.logged)' that only a particular name can receive is omitted"
                )
            }
        }
        return result
    }

    private mutating func addRole(_ name: String, _ permissions: ImportedPermissions) {
        let role = DirectoryRole(
            read: Self.unique(permissions.read).map(\.text),
            write: Self.unique(permissions.write).map(\.text),
            deny: Self.unique(permissions.deny).map(\.text)
        )
        for filter in role.deny { self.note(name, "now denies both reading and writing '\(filter.logged)'") }
        self.permissions[UserName(name)] = permissions
        self.plan.roles.append(.init(name: name, role: role))
    }

    // MARK: Users

    private mutating func addUsers(_ file: DynamicSecurityFile) throws(ImportFailure) {
        var inherited: [UserName: [(priority: Int?, name: String, positions: [Int])]] = [:]
        for group in file.groups ?? [] {
            let positions: [Int] = self.resolve(group.roles)
            try self.countComparisons(positions.count * (group.clients?.count ?? 0))
            for member in group.clients ?? [] {
                inherited[UserName(member.username), default: []].append((member.priority, group.groupname, positions))
            }
        }
        for client in file.clients ?? [] {
            let groups = (inherited[UserName(client.username)] ?? []).sorted {
                Self.precedes(($0.priority, $0.name), ($1.priority, $1.name))
            }
            let positions: [Int] = Self.unique(self.resolve(client.roles) + groups.flatMap { $0.positions })
            let restricted: Int? = positions.first { !self.roles[$0].rules.allowsWildcards }
            if let restricted {
                self.plan.note(
                    user: client.username,
                    """
                    disabled, because role '\(self.roles[restricted].name.logged)' forbids wildcard subscriptions, \
                    which Dunlin cannot enforce; review the user's roles and run \(ProgramName.current) user enable
                    """
                )
            }
            let user: DirectoryUser = DirectoryUser(
                passwordHash: self.usableHash(of: client),
                roles: try self.grantedNames(positions),
                clientID: client.clientid,
                isDisabled: client.disabled == true || restricted != nil
            )
            self.plan.users.append(.init(name: client.username, user: user))
        }
    }

    private mutating func usableHash(of client: DynamicSecurityFile.Client) -> String? {
        guard let hash: String = client.hash else { return nil }
        if (try? PasswordHash(hash)) != nil { return hash }
        self.plan.noteUnusableHash(of: client.username)
        return nil
    }

    private mutating func grantedNames(_ positions: [Int]) throws(ImportFailure) -> [String] {
        if let names: [String] = self.grants[positions] { return names }
        var names: [String] = [Self.defaultRole] + positions.sorted().map { self.roles[$0].name }
        if self.defaults.subscribe != true, self.defaults.receive != true {
            try self.countComparisons(positions.count * positions.count)
            for first in positions {
                for second in positions where first != second {
                    if let name: String = try self.pairRole(subscribing: first, receiving: second) {
                        names.append(name)
                    }
                }
            }
        }
        let parts: [ImportedPermissions] = names.compactMap { self.permissions[UserName($0)] }
        let plain = ImportedPermissions(
            read: parts.flatMap(\.read),
            write: parts.flatMap(\.write),
            deny: parts.flatMap(\.deny)
        )
        let roles: [Role] = positions.map { self.roles[$0] }
        if let exact: ImportedPermissions = try self.correction(of: plain, roles.map(\.rules), includesDefaults: true) {
            let name: String = self.unusedName((roles.map(\.name) + [Self.defaultRole]).joined(separator: "+"))
            self.addRole(name, exact)
            self.note(name, "granted instead of these roles, because their denials depend on their order or direction")
            names = [name]
        }
        self.grants[positions] = names
        return names
    }

    /// Returns a role that grants the topics to which the `subscribing` role may subscribe, but which only the
    /// `receiving` role may receive.
    private mutating func pairRole(subscribing: Int, receiving: Int) throws(ImportFailure) -> String? {
        if let known = self.pairs[[subscribing, receiving]] { return known }
        let first: Role = self.roles[subscribing]
        let second: Role = self.roles[receiving]
        let own: [ImportedFilter] = first.read + second.read
        var read: [ImportedFilter] = try self.readable(first.rules.subscribe, second.rules.receive, in: first.name)
        try self.countComparisons(read.count * own.count)
        read.removeAll { filter in own.contains { $0.intersection(filter) == filter } }
        let name: String? = read.isEmpty ? nil : self.unusedName("\(first.name)+\(second.name)")
        if let name {
            self.addRole(name, ImportedPermissions(read: read))
            self.note(name, "added for topics that need both roles; revoke it when you revoke either of them")
        }
        self.pairs[[subscribing, receiving]] = .some(name)
        return name
    }

    // MARK: Names and limits

    /// The positions of the referenced roles, in priority order. As in mosquitto, references to missing roles are
    /// ignored.
    private func resolve(_ references: [DynamicSecurityFile.RoleReference]?) -> [Int] {
        let sorted: [DynamicSecurityFile.RoleReference] = (references ?? []).sorted {
            Self.precedes(($0.priority, $0.rolename), ($1.priority, $1.rolename))
        }
        return Self.unique(sorted.compactMap { self.positions[UserName($0.rolename)] })
    }

    /// mosquitto tries roles and groups by descending priority, and then by name.
    private static func precedes(
        _ left: (priority: Int?, name: String),
        _ right: (priority: Int?, name: String)
    ) -> Bool {
        let (first, second): (Int, Int) = (left.priority ?? -1, right.priority ?? -1)
        return first == second ? left.name.utf8.lexicographicallyPrecedes(right.name.utf8) : first > second
    }

    private mutating func unusedName(_ wanted: String) -> String {
        var name: String = wanted
        var number: Int = 1
        while !self.takenNames.insert(UserName(name)).inserted {
            number += 1
            name = "\(wanted)-\(number)"
        }
        return name
    }

    private mutating func note(_ role: String, _ text: String) {
        self.plan.notes.append("role '\(role.logged)': \(text)")
    }

    private mutating func countComparisons(_ count: Int) throws(ImportFailure) {
        self.comparisons += count
        guard self.comparisons <= Self.comparisonsMax else {
            throw ImportFailure("the file has too many combinations of rules and roles; split it into smaller files")
        }
    }

    private static func unique<Element: Hashable>(_ elements: [Element]) -> [Element] {
        var seen: Set<Element> = []
        return elements.filter { seen.insert($0).inserted }
    }
}
