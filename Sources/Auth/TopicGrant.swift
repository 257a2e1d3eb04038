/// Topic permissions that come with a client's credentials, such as the claims of a token.
///
/// In a filter, `%c` is replaced by the client identifier and `%u` by the user name.
public struct TopicGrant: Sendable, Hashable {
    /// Filters for the topics that the client may publish to.
    public var publish: [String]
    /// The filters that the client may subscribe to. Each also permits narrower filters.
    public var subscribe: [String]
    /// If set, these rules are checked first. The ACL file and roles decide on operations that none of them matches.
    package var ordered: [OrderedRule]?
    /// Whether a topic service decides on operations that `ordered` does not match. If no ACL file, role or service
    /// applies, such operations are denied.
    package var defersToService: Bool = false

    /// Creates a grant for the given filters.
    public init(publish: [String] = [], subscribe: [String] = []) {
        self.publish = publish
        self.subscribe = subscribe
    }

    package var invalidFilter: String? {
        (self.publish + self.subscribe).first { !TopicPattern.isValid(Array($0.utf8)) }
    }
}
