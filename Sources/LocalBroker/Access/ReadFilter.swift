/// Which of the messages that match a session's subscriptions its client may read.
enum ReadableTopics {
    /// The client is away, and its rules have not been looked at since the session came here or they changed.
    case unknown
    /// The rules cover all subscriptions whole, so no message is looked at.
    case all
    case filtered(ReadFilter)

    var filter: ReadFilter? { if case .filtered(let filter) = self { filter } else { nil } }
}

/// Judges messages for one client by their topics.
final class ReadFilter: Sendable {
    private let rules: TopicRules
    /// For an offline client whose listener is not known, its rules under the other listeners' ACLs.
    private let alternatives: [TopicRules]
    /// Subscriptions that the application has made for the client, though the rules allow nothing of them.
    let exempt: TopicRules.Filters

    init(_ rules: TopicRules, alternatives: [TopicRules] = [], exempt: TopicRules.Filters = TopicRules.Filters()) {
        self.rules = rules
        self.alternatives = alternatives
        self.exempt = exempt
    }

    func allows(_ topic: UnsafeRawBufferPointer) -> Bool {
        if self.rules.allowsReading(topic) || self.exempt.match(topic) { return true }
        return self.alternatives.contains { $0.allowsReading(topic) }
    }
}
