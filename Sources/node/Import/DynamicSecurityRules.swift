import Support

/// The rules of one dynamic security role, reduced to filters that Dunlin can enforce.
///
/// mosquitto uses the first rule that matches. Letting every denial win allows a subset of that in any order, so
/// priorities can be ignored. A permission that cannot be expressed is omitted, and such a denial is broadened.
struct DynamicSecurityRules {
    private(set) var send: [ImportedFilter] = []
    private(set) var receive: [ImportedFilter] = []
    private(set) var subscribe: [ImportedFilter] = []
    private(set) var deny: [ImportedFilter] = []
    private(set) var notes: [String] = []
    let allowsWildcards: Bool

    /// - Parameter reservedRoots: the first levels starting with `$` to which any role may give access.
    init(_ role: DynamicSecurityFile.Role, substitutesNames: Bool, reservedRoots: [ImportedFilter.Level]) {
        self.allowsWildcards = role.allowwildcardsubs ?? true
        for rule in role.acls ?? [] where !rule.topic.isEmpty {
            let kind: String = rule.acltype.lowercased()
            switch kind {
            case "publishclientsend", "publishclientreceive", "subscribepattern", "subscribeliteral":
                let substitutes: Bool = substitutesNames && kind != "subscribeliteral"
                if rule.allow == true {
                    self.addPermission(rule, kind: kind, substitutesNames: substitutes)
                } else {
                    // In a subscribePattern, unlike in MQTT, a leading wildcard also matches `$` topics.
                    let roots: [ImportedFilter.Level] = kind == "subscribepattern" ? reservedRoots : []
                    self.addDenial(rule, substitutesNames: substitutes, roots: roots)
                }
            case "unsubscribepattern", "unsubscribeliteral":
                if rule.allow != true { self.note(rule, "is omitted: clients can always unsubscribe") }
            default:
                self.note(rule, "is omitted: the rule type is unknown")
            }
        }
    }

    private mutating func addPermission(_ rule: DynamicSecurityFile.Rule, kind: String, substitutesNames: Bool) {
        let filter: ImportedFilter = ImportedFilter(rule.topic)
        if rule.topic.utf8.starts(with: "$CONTROL".utf8) {
            self.note(rule, "is omitted: $CONTROL topics are not supported; use node user and node role")
        } else if rule.topic.utf8.starts(with: "$share/".utf8) {
            self.note(rule, "is omitted: a role cannot limit reading to a shared subscription")
        } else if !filter.isValid {
            self.note(rule, "is omitted: it is not a valid topic filter")
        } else if filter.hasLiteralPlaceholder(substitutesNames: substitutesNames) {
            self.note(rule, "is omitted: mosquitto treats this %c or %u as text, but Dunlin would substitute it")
        } else if kind == "publishclientsend" {
            self.send.append(filter)
        } else if kind == "publishclientreceive" {
            self.receive.append(filter)
        } else {
            self.subscribe.append(filter)
        }
    }

    private mutating func addDenial(
        _ rule: DynamicSecurityFile.Rule,
        substitutesNames: Bool,
        roots: [ImportedFilter.Level]
    ) {
        let filter: ImportedFilter = ImportedFilter(rule.topic).broadened(substitutesNames: substitutesNames)
        self.deny.append(filter)
        if filter.startsWithWildcard { self.deny += roots.map(filter.rooted(at:)) }
        self.note(rule, "now denies both reading and writing '\(filter.text.logged)', regardless of priorities")
    }

    private mutating func note(_ rule: DynamicSecurityFile.Rule, _ text: String) {
        self.notes.append("\(rule.acltype.logged) '\(rule.topic.logged)' \(text)")
    }
}
