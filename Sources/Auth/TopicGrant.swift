/// Rights that come with a client's credentials, as the claims of a token do.
///
/// `%c` and `%u` in a filter stand for the client's identifier and user name.
public struct TopicGrant: Sendable, Hashable {
    /// Filters of the topics that may be published to.
    public var publish: [String]
    /// Filters that may be subscribed to, with all that they cover.
    public var subscribe: [String]

    /// Rights to these filters.
    public init(publish: [String] = [], subscribe: [String] = []) {
        self.publish = publish
        self.subscribe = subscribe
    }

    /// The first invalid filter.
    package var invalidFilter: String? {
        (self.publish + self.subscribe).first { !TopicPattern.isValid(Array($0.utf8)) }
    }
}
