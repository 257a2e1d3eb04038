/// The filters of a role. A denial applies to reading and writing, and wins over every permission.
struct ImportedPermissions {
    var read: [ImportedFilter] = []
    var write: [ImportedFilter] = []
    var deny: [ImportedFilter] = []

    var count: Int { self.read.count + self.write.count + self.deny.count }

    /// Whether these permissions are certain to allow everything that `other` allows.
    func includes(_ other: ImportedPermissions) -> Bool {
        let denials: [ImportedFilter] = self.deny.filter { !other.deny.cover($0) }
        func includes(_ own: [ImportedFilter], _ wanted: [ImportedFilter]) -> Bool {
            wanted.allSatisfy { other.deny.cover($0) || own.cover($0) && !denials.contains(where: $0.mayOverlap) }
        }
        return includes(self.read, other.read) && includes(self.write, other.write)
    }
}

extension ImportedPermissions {
    /// A permission without the topics that earlier rules deny.
    private struct Permission {
        var filter: ImportedFilter
        var exceptions: [ImportedFilter]

        init?(_ filter: ImportedFilter, except denials: [ImportedFilter]) {
            guard !denials.cover(filter) else { return nil }
            self.filter = filter
            self.exceptions = denials.filter(filter.mayOverlap)
        }
    }

    /// Converts an ordered list of rules in which the first match decides. A denial is kept only if it excludes part of
    /// a later permission.
    init(firstMatchOf entries: [DynamicSecurityRules.Entry]) {
        let receive: [Permission] = Self.permissions(entries.filter { $0.kind == .receive })
        var read: [Permission] = []
        for subscribe in Self.permissions(entries.filter { $0.kind == .literal || $0.kind == .pattern }) {
            read += receive.compactMap { (other: Permission) -> Permission? in
                subscribe.filter.intersection(other.filter).flatMap {
                    Permission($0, except: subscribe.exceptions + other.exceptions)
                }
            }
        }
        let write: [Permission] = Self.permissions(entries.filter { $0.kind == .send })
        self.init(read: read.map(\.filter), write: write.map(\.filter), deny: Self.denials(read) + Self.denials(write))
    }

    private static func permissions(_ entries: [DynamicSecurityRules.Entry]) -> [Permission] {
        var denials: [ImportedFilter] = []
        var literals: Set<ImportedFilter> = []
        var result: [Permission] = []
        for entry in entries {
            if entry.allows {
                guard entry.kind != .literal || !literals.contains(entry.filter) else { continue }
                if let permission = Permission(entry.filter, except: denials) { result.append(permission) }
            } else if entry.kind == .literal, entry.filter.hasWildcard {
                // This denies only the literal filter. The topics that it matches can still be read through other
                // filters.
                literals.insert(entry.filter)
            } else {
                denials.append(entry.filter)
            }
        }
        return result
    }

    /// The exceptions that must become denials, because no unrestricted permission allows their topics.
    private static func denials(_ permissions: [Permission]) -> [ImportedFilter] {
        let complete: [ImportedFilter] = permissions.filter(\.exceptions.isEmpty).map(\.filter)
        let partial: [Permission] = permissions.filter { !$0.exceptions.isEmpty && !complete.cover($0.filter) }
        return partial.flatMap(\.exceptions).filter { !complete.cover($0) }
    }
}

extension [ImportedFilter] {
    fileprivate func cover(_ filter: ImportedFilter) -> Bool { self.contains { $0.covers(filter) } }
}
