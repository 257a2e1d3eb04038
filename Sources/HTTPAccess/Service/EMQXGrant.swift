import DunlinAuth

/// Translates the `acl` member of an EMQX login response.
enum EMQXGrant {
    private static let placeholders: [String] = ["%u", "%c", "${username}", "${clientid}"]

    /// - Parameter names: the client's user name and identifier.
    static func grant(_ acl: JWTClaimValue, names: [String]) throws(HTTPAccessError) -> TopicGrant {
        let unsupported: HTTPAccessError = HTTPAccessError("must be an object with 'pub', 'sub' or 'all' lists")
        guard case .object(let lists) = acl, Set(lists.keys).isSubset(of: ["pub", "sub", "all"]) else {
            throw unsupported
        }
        // A service may build filters from these names. A user named `%c` could then choose whose topics it gets.
        let allowsPlaceholders: Bool = !names.contains { Self.hasPlaceholder($0) }
        var grant: TopicGrant = TopicGrant()
        for key in lists.keys.sorted() {
            guard case .array(let values)? = lists[key] else { throw unsupported }
            for value in values {
                guard case .string(let text) = value else { throw unsupported }
                let filter: String = try Self.filter(text, allowsPlaceholders: allowsPlaceholders)
                if key != "sub" { grant.publish.append(filter) }
                if key != "pub" { grant.subscribe.append(filter) }
            }
        }
        guard grant.invalidFilter == nil else { throw HTTPAccessError("contains an invalid topic filter") }
        return grant
    }

    private static func filter(_ text: String, allowsPlaceholders: Bool) throws(HTTPAccessError) -> String {
        guard !text.utf8.starts(with: "eq ".utf8) else { throw HTTPAccessError("contains an unsupported 'eq' rule") }
        guard allowsPlaceholders || !Self.hasPlaceholder(text) else {
            throw HTTPAccessError("is ambiguous, because the user name or client ID contains a placeholder")
        }
        return text.replacing("${username}", with: "%u").replacing("${clientid}", with: "%c")
    }

    private static func hasPlaceholder(_ text: String) -> Bool {
        Self.placeholders.contains { text.utf8.firstRange(of: $0.utf8) != nil }
    }
}
