/// Which of the messages that match a session's subscriptions its client may read.
enum ReadableTopics {
    /// The client is offline, and its rules have not been evaluated since the session arrived or the rules changed.
    case unknown
    /// The rules fully cover all subscriptions, so messages need no check.
    case all
    case filtered(ReadFilter)

    var filter: ReadFilter? { if case .filtered(let filter) = self { filter } else { nil } }
}

/// Authorizes messages for one client by their topics.
final class ReadFilter: Sendable {
    /// The rule sets, of which at least one must allow the topic. An offline client whose listener is not known has a
    /// rule set for each ACL.
    private let rules: [TopicRules]
    /// Subscriptions that the application has made for the client, although the rules allow none of their topics.
    private let exempt: FilterList
    /// If set, a topic must also match one of these subscriptions, which the authorizer or the service has approved.
    let approved: FilterList?

    init(_ rules: [TopicRules], exempt: FilterList = FilterList(), approved: FilterList? = nil) {
        self.rules = rules
        self.exempt = exempt
        self.approved = approved
    }

    func allows(_ topic: UnsafeRawBufferPointer) -> Bool {
        if self.rules.contains(where: { $0.allowsReading(topic) }), self.approved?.match(topic) != false { return true }
        return self.exempt.match(topic)
    }
}
