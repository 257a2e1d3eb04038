import Support

/// An access control list (ACL) in mosquitto's format.
///
/// ```
/// # Clients without a user name, up to the first section.
/// topic read public/#
///
/// user alice
/// topic readwrite home/#
/// topic deny home/safe/#
///
/// clientid gateway-7
/// topic write telemetry/7/+
///
/// # For every client; %c is its client identifier, %u its user name.
/// pattern readwrite devices/%c/#
/// ```
///
/// Each rule is one line: `topic` or `pattern`, an access type, and a topic filter. The access type is `read`
/// (subscribe), `write` (publish), `readwrite` (the default) or `deny`. It is required if the filter contains spaces or
/// is one of these words. Lines that begin with `#` are comments.
///
/// A `topic` rule applies to the current `user` or `clientid` section or, before the first section, to anonymous
/// clients. A `pattern` rule applies to all clients. If the name that it substitutes is missing or contains `+`, `#` or
/// `/`, an allowing pattern matches nothing, and a denying one matches every name.
///
/// Order does not matter. **An operation is allowed if at least one rule allows it and no `deny` rule matches.**
///
/// A client receives only messages that it may read. A subscription is refused if it covers no readable topic. A shared
/// subscription is also refused if the filter after its group name covers any unreadable topic. Rules for `$share/`
/// are ignored, as in mosquitto.
public struct ACLFile: Sendable {
    private enum Permission: UInt8, Sendable {
        case read
        case write
        case readwrite
        case deny

        init?(word: String) {
            switch word {
            case "read": self = .read
            case "write": self = .write
            case "readwrite": self = .readwrite
            case "deny": self = .deny
            default: return nil
            }
        }
    }

    private struct Rule: Sendable {
        var permission: Permission
        var filter: [UInt8]
    }

    /// Rules packed into one array, so that they take less memory than their text. Each consists of its permission, its
    /// filter and a line feed.
    private struct RuleList: Sendable {
        var bytes: [UInt8] = []

        mutating func append(_ rule: Rule) {
            self.bytes.append(rule.permission.rawValue)
            self.bytes.append(contentsOf: rule.filter)
            self.bytes.append(0x0A)
        }

        func visit(_ body: (Rule) -> Void) {
            var start: Int = 0
            while let end: Int = self.bytes[start...].firstIndex(of: 0x0A) {
                let permission: Permission = Permission(rawValue: self.bytes[start]) ?? .deny
                body(Rule(permission: permission, filter: Array(self.bytes[(start + 1)..<end])))
                start = end + 1
            }
        }
    }

    private enum Section {
        case anonymous
        case user(UserName)
        case client(UserName)
    }

    private static let sectionsMax: Int = 1_000_000

    private var anonymous: RuleList = RuleList()
    private var users: [UserName: RuleList] = [:]
    private var clients: [UserName: RuleList] = [:]
    private var patterns: RuleList = RuleList()
    private var shareLines: [Int] = []

    package var warnings: [String] {
        self.shareLines.prefix(10).map {
            "line \($0) is ignored: a rule for $share has no effect, as in mosquitto; name the filter after the group"
        }
    }

    /// Whether rules depend on a client's user name.
    package var namesUsers: Bool { !self.users.isEmpty || self.patterns.bytes.contains("%u".utf8) }

    /// Each section as its heading followed by its distinct rules in sorted order.
    var canonicalSections: [[UInt8]] {
        var sections: [(String, RuleList)] = [("anonymous", self.anonymous), ("pattern", self.patterns)]
        sections += self.users.map { ("user \($0.key.text)", $0.value) }
        sections += self.clients.map { ("clientid \($0.key.text)", $0.value) }
        return sections.map { (heading: String, list: RuleList) -> [UInt8] in
            let rules: Set<ArraySlice<UInt8>> = Set(list.bytes.split(separator: 0x0A))
            let sorted: [ArraySlice<UInt8>] = rules.sorted { $0.lexicographicallyPrecedes($1) }
            return Array(([ArraySlice(heading.utf8)] + sorted).joined(separator: [0x0A]))
        }
    }

    /// Creates an empty ACL, which denies everything.
    public init() {}

    /// Parses the contents of an ACL file.
    ///
    /// - Throws: `AccessFileError` with the number of the first invalid line.
    public init(_ text: String) throws(AccessFileError) {
        var section = Section.anonymous
        var pending: RuleList = RuleList()
        for line in FileLines(text) {
            try line.check()
            do throws(AccessFileError) {
                try self.read(FileLines.trimmed(line.bytes), number: line.number, &section, &pending)
            } catch {
                throw AccessFileError(line: line.number, error.reason)
            }
        }
        try self.store(pending, in: section)
    }

    /// - Parameter pending: the current section's rules. They are stored together, so that the section's name is hashed
    ///   only once.
    private mutating func read(
        _ line: ArraySlice<UInt8>,
        number: Int,
        _ section: inout Section,
        _ pending: inout RuleList
    ) throws(AccessFileError) {
        let (keyword, rest) = FileLines.firstWord(line)
        switch keyword {
        case "user", "clientid":
            guard !rest.isEmpty else { throw AccessFileError("'\(keyword)' requires a name") }
            try self.store(pending, in: section)
            pending.bytes.removeAll(keepingCapacity: true)
            let name: UserName = UserName(String(decoding: rest, as: UTF8.self))
            section = keyword == "user" ? .user(name) : .client(name)
        case "topic", "pattern":
            let rule = try Self.rule(rest)
            guard !rule.filter.starts(with: "$share/".utf8) else { return self.shareLines.append(number) }
            guard keyword == "topic" ? TopicRules.isPlainFilter(rule.filter) : TopicPattern.isValid(rule.filter) else {
                throw AccessFileError("invalid topic filter '\(String(decoding: rule.filter, as: UTF8.self).logged)'")
            }
            if keyword == "topic" { pending.append(rule) } else { self.patterns.append(rule) }
        default:
            throw AccessFileError(
                "unknown keyword '\(keyword.logged)'; expected 'user', 'clientid', 'topic' or 'pattern'"
            )
        }
    }

    private mutating func store(_ rules: RuleList, in section: Section) throws(AccessFileError) {
        guard !rules.bytes.isEmpty else { return }
        switch section {
        case .anonymous: self.anonymous = rules
        case .user(let name): self.users[name, default: RuleList()].bytes.append(contentsOf: rules.bytes)
        case .client(let name): self.clients[name, default: RuleList()].bytes.append(contentsOf: rules.bytes)
        }
        guard self.users.count + self.clients.count <= Self.sectionsMax else {
            throw AccessFileError("too many sections; the maximum is \(Self.sectionsMax); use 'pattern' rules instead")
        }
    }

    private static func rule(_ text: ArraySlice<UInt8>) throws(AccessFileError) -> Rule {
        let (word, rest) = FileLines.firstWord(text)
        guard !text.isEmpty else { throw AccessFileError("the rule has no topic filter") }
        if let permission = Permission(word: word) {
            guard !rest.isEmpty else { throw AccessFileError("'\(word)' requires a topic filter") }
            return Rule(permission: permission, filter: Array(rest))
        }
        // A misspelt permission must not become part of the filter, where it would allow what it should deny. Only
        // spaces and tabs are checked, since other whitespace may belong to the filter.
        guard !text.contains(UInt8(ascii: " ")), !text.contains(UInt8(ascii: "\t")) else {
            throw AccessFileError(
                """
                unknown permission '\(word.logged)'; expected one of 'read', 'write', 'readwrite', 'deny'; a filter \
                that contains spaces requires an explicit permission
                """
            )
        }
        return Rule(permission: .readwrite, filter: Array(text))
    }

    /// Compiles the rules for one client.
    ///
    /// - Parameter grant: permissions that came with the client's credentials. They replace all allowing rules, but
    ///   `deny` rules still apply.
    func rules(clientID: String, userName: String?, grant: TopicGrant?) -> TopicRules {
        var rules = TopicRules()
        let names = (client: Array(clientID.utf8), user: userName.map { Array($0.utf8) })
        var own: RuleList? = self.anonymous
        if let userName { own = self.users[UserName(userName)] }
        for list in [own, self.clients[UserName(clientID)]] {
            list?.visit { rule in Self.add(rule.filter, rule.permission, to: &rules, allows: grant == nil) }
        }
        self.patterns.visit { rule in
            let filter = TopicPattern.filter(
                rule.filter,
                clientID: names.client,
                userName: names.user,
                isDeny: rule.permission == .deny
            )
            if let filter { Self.add(filter, rule.permission, to: &rules, allows: grant == nil) }
        }
        guard let grant else { return rules }
        func filter(_ text: String) -> [UInt8]? {
            TopicPattern.filter(Array(text.utf8), clientID: names.client, userName: names.user, isDeny: false)
        }
        for case let filter? in grant.publish.map(filter) { rules.publish.append(filter) }
        for case let filter? in grant.subscribe.map(filter) { rules.subscribe.append(filter) }
        return rules
    }

    private static func add(_ filter: [UInt8], _ permission: Permission, to rules: inout TopicRules, allows: Bool) {
        switch permission {
        case .deny: rules.denied.append(filter)
        case .read where allows: rules.subscribe.append(filter)
        case .write where allows: rules.publish.append(filter)
        case .readwrite where allows:
            rules.subscribe.append(filter)
            rules.publish.append(filter)
        case .read, .write, .readwrite: break
        }
    }
}
