import Support

/// The rules of one dynamic security role, reduced to filters that Dunlin can enforce.
///
/// A permission that cannot be expressed exactly is omitted, and a denial that cannot be expressed exactly is
/// broadened.
struct DynamicSecurityRules {
    enum Kind: String {
        case send = "publishclientsend"
        case receive = "publishclientreceive"
        case literal = "subscribeliteral"
        case pattern = "subscribepattern"
    }

    struct Entry {
        var kind: Kind
        var filter: ImportedFilter
        var allows: Bool = true
    }

    /// The rules, in the order in which mosquitto tries them.
    private(set) var entries: [Entry] = []
    private(set) var notes: [String] = []
    let allowsWildcards: Bool

    /// - Parameter reservedRoots: the first levels starting with `$` to which any role may give access.
    init(_ role: DynamicSecurityFile.Role, substitutesNames: Bool, reservedRoots: [ImportedFilter.Level]) {
        self.allowsWildcards = role.allowwildcardsubs ?? true
        // Since 2.0.16, mosquitto ignores a rule with the type and topic of an earlier one. Earlier releases do not, so
        // a repeated denial is kept.
        var seen: Set<[UInt8]> = []
        var rules: [DynamicSecurityFile.Rule] = []
        for rule in role.acls ?? [] where !rule.topic.isEmpty {
            if seen.insert(Array("\(rule.acltype.lowercased()) \(rule.topic)".utf8)).inserted || rule.allow != true {
                rules.append(rule)
            } else {
                self.note(rule, "is omitted: an earlier rule has the same type and topic")
            }
        }
        for rule in rules.sorted(by: { $0.priority ?? 0 > $1.priority ?? 0 }) {
            if let kind = Kind(rawValue: rule.acltype.lowercased()) {
                let substitutes: Bool = substitutesNames && kind != .literal
                if rule.allow == true {
                    self.addPermission(rule, kind: kind, substitutesNames: substitutes)
                } else {
                    let filter: ImportedFilter = ImportedFilter(rule.topic).broadened(substitutesNames: substitutes)
                    // In a subscribePattern, unlike in MQTT, a leading wildcard also matches `$` topics.
                    let roots: [ImportedFilter.Level] =
                        kind == .pattern && filter.startsWithWildcard ? reservedRoots : []
                    self.entries += ([filter] + roots.map(filter.rooted)).map {
                        Entry(kind: kind, filter: $0, allows: false)
                    }
                }
            } else if !["unsubscribepattern", "unsubscribeliteral"].contains(rule.acltype.lowercased()) {
                self.note(rule, "is omitted: the rule type is unknown")
            } else if rule.allow != true {
                self.note(rule, "is omitted: clients can always unsubscribe")
            }
        }
        self.entries = self.entries.filter { $0.kind == .literal } + self.entries.filter { $0.kind != .literal }
    }

    var send: [ImportedFilter] { self.permissions([.send]) }
    var receive: [ImportedFilter] { self.permissions([.receive]) }
    var subscribe: [ImportedFilter] { self.permissions([.literal, .pattern]) }
    var deny: [ImportedFilter] { self.entries.filter { !$0.allows }.map(\.filter) }

    private func permissions(_ kinds: [Kind]) -> [ImportedFilter] {
        self.entries.filter { $0.allows && kinds.contains($0.kind) }.map(\.filter)
    }

    private mutating func addPermission(_ rule: DynamicSecurityFile.Rule, kind: Kind, substitutesNames: Bool) {
        let filter: ImportedFilter = ImportedFilter(rule.topic)
        if rule.topic.utf8.starts(with: "$CONTROL".utf8) {
            self.note(
                rule,
                """
                is omitted: $CONTROL topics are not supported; use \(ProgramName.current) user and \
                \(ProgramName.current) role
                """
            )
        } else if rule.topic.utf8.starts(with: "$share/".utf8) {
            self.note(rule, "is omitted: a role cannot limit reading to a shared subscription")
        } else if !filter.isValid {
            self.note(rule, "is omitted: it is not a valid topic filter")
        } else if filter.hasLiteralPlaceholder(substitutesNames: substitutesNames) {
            self.note(rule, "is omitted: mosquitto treats this %c or %u as text, but Dunlin would substitute it")
        } else {
            self.entries.append(Entry(kind: kind, filter: filter))
        }
    }

    private mutating func note(_ rule: DynamicSecurityFile.Rule, _ text: String) {
        self.notes.append("\(rule.acltype.logged) '\(rule.topic.logged)' \(text)")
    }
}
