package import DunlinFiles

/// One entry of an ordered list of permissions. The first entry that matches an operation decides.
package struct OrderedRule: Sendable, Hashable {
    package var allows: Bool
    package var appliesToPublish: Bool
    package var appliesToSubscribe: Bool
    /// The topic filter, which may contain `%c` and `%u` unless `isLiteral` is set.
    package var filter: [UInt8]
    /// Whether the rule matches only the identical topic or filter.
    package var isLiteral: Bool
    package var qos: Set<UInt8>
    /// The retain flag that the rule applies to; nil for either value.
    package var retain: Bool?
}

/// Reads the `acl` of an EMQX login response or token.
package struct EMQXRules {
    private static let placeholders: [String] = ["%u", "%c", "${username}", "${clientid}"]
    /// Unsupported conditions. A rule with one is an error, because ignoring the condition would widen the rule.
    private static let conditions: [String] = [
        "clientid_re", "username_re", "ipaddr", "zone", "zone_re", "listener", "listener_re",
    ]

    private let allowsPlaceholders: Bool

    /// - Parameter names: the client's user name and identifier.
    package init(names: [String]) {
        // A service may build filters from these names, so a user named `%c` could reach another user's topics by
        // choosing its client identifier. If a name contains a placeholder, filters with placeholders are refused.
        self.allowsPlaceholders = !names.contains { Self.hasPlaceholder($0) }
    }

    /// - Throws: a reason that completes a sentence about the `acl`.
    package func grant(_ acl: JWTClaimValue) throws(AccessFileError) -> TopicGrant {
        let unsupported = AccessFileError("must be a list of rules, or an object with 'pub', 'sub' or 'all' lists")
        var grant = TopicGrant()
        switch acl {
        case .array(let entries):
            var rules: [OrderedRule] = []
            for entry in entries {
                guard case .object(let fields) = entry else { throw unsupported }
                rules += try self.rules(fields.filter { $0.value != .null })
            }
            grant.ordered = rules
        case .object(let lists) where Set(lists.keys).isSubset(of: ["pub", "sub", "all"]):
            for (key, list) in lists.sorted(by: { $0.key < $1.key }) {
                guard case .array = list, let texts: [String] = list.strings else { throw unsupported }
                for text in texts {
                    guard !text.hasPrefix("eq ") else { throw AccessFileError("can use 'eq' only in a list of rules") }
                    let filter: String = try self.filter(text)
                    if key != "sub" { grant.publish.append(filter) }
                    if key != "pub" { grant.subscribe.append(filter) }
                }
            }
        default: throw unsupported
        }
        guard grant.invalidFilter == nil, (grant.ordered ?? []).allSatisfy({ TopicPattern.isValid($0.filter) }) else {
            throw AccessFileError("contains an invalid topic filter")
        }
        return grant
    }

    private func rules(_ fields: [String: JWTClaimValue]) throws(AccessFileError) -> [OrderedRule] {
        guard case .string(let permission)? = fields["permission"], ["allow", "deny"].contains(permission),
            case .string(let action)? = fields["action"],
            ["pub", "publish", "sub", "subscribe", "all"].contains(action),
            let topics: [String] = (fields["topic"] ?? fields["topics"])?.strings
        else { throw AccessFileError("has a rule without a valid 'permission', 'action' and 'topic'") }
        if let name: String = Self.conditions.first(where: { fields[$0] != nil }) {
            throw AccessFileError("has a rule with the unsupported condition '\(name)'")
        }
        let retain: JWTClaimValue = fields["retain"] ?? .string("all")
        let levels: [UInt8?] = fields["qos"].map(Self.levels) ?? [0, 1, 2]
        guard retain.flag != nil || retain == .string("all"), levels.allSatisfy({ ($0 ?? 3) <= 2 }) else {
            throw AccessFileError("has a rule with an invalid 'qos' or 'retain'")
        }
        return try topics.map { (text: String) throws(AccessFileError) -> OrderedRule in
            let isLiteral: Bool = text.hasPrefix("eq ")
            let filter: String = isLiteral ? String(text.dropFirst(3)) : try self.filter(text)
            guard isLiteral || filter.utf8.firstRange(of: "${".utf8) == nil else {
                throw AccessFileError("has a placeholder other than ${username} and ${clientid}")
            }
            return OrderedRule(
                allows: permission == "allow",
                appliesToPublish: !action.hasPrefix("sub"),
                appliesToSubscribe: !action.hasPrefix("pub"),
                filter: Array(filter.utf8),
                isLiteral: isLiteral,
                qos: Set(levels.compactMap { $0 }),
                retain: retain.flag
            )
        }
    }

    /// The QoS levels in a rule's `qos` field. An element is nil if its item is not an integer from 0 to 255.
    private static func levels(_ value: JWTClaimValue) -> [UInt8?] {
        switch value {
        case .number(let number): [UInt8(exactly: number)]
        case .string(let text): text.split(separator: ",", omittingEmptySubsequences: false).map { UInt8($0) }
        case .array(let values): values.flatMap(Self.levels)
        case .null, .bool, .object: [nil]
        }
    }

    private func filter(_ text: String) throws(AccessFileError) -> String {
        guard self.allowsPlaceholders || !Self.hasPlaceholder(text) else {
            throw AccessFileError("is ambiguous, because the user name or client ID contains a placeholder")
        }
        return text.replacing("${username}", with: "%u").replacing("${clientid}", with: "%c")
    }

    private static func hasPlaceholder(_ text: String) -> Bool {
        Self.placeholders.contains { text.utf8.firstRange(of: $0.utf8) != nil }
    }
}

extension JWTClaimValue {
    /// A Boolean in any of the forms that EMQX accepts.
    package var flag: Bool? {
        switch self {
        case .bool(true), .number(1), .string("true"), .string("1"): true
        case .bool(false), .number(0), .string("false"), .string("0"): false
        default: nil
        }
    }
}
