public import Protocol

/// Selects the messages that a bridge forwards, and their topics at the destination.
public struct BridgeRule: Hashable, Sendable, ExpressibleByStringLiteral {
    /// The topic filter at the source.
    public var topics: String
    /// The topics at the destination, with the same wildcards in the same order; nil to keep them unchanged.
    public var destination: String?
    public var qos: QoS
    /// Filters for the topics that match `topics` but are not forwarded.
    public var except: [String] = []
    /// Whether a matching outgoing message ends the current batch, and so is sent at once. Defaults to `false`.
    public var isUrgent: Bool = false

    public init(_ topics: String, as destination: String? = nil, qos: QoS = .atLeastOnce) {
        self.topics = topics
        self.destination = destination
        self.qos = qos
    }

    /// Creates a rule with exceptions.
    public init(_ topics: String, except: [String], as destination: String? = nil, qos: QoS = .atLeastOnce) {
        self.init(topics, as: destination, qos: qos)
        self.except = except
    }

    /// The rule for the opposite direction.
    var reversed: BridgeRule {
        let source: RuleFilter = RuleFilter(self.topics)
        let destination: RuleFilter = RuleFilter(self.destination ?? self.topics)
        let exceptions: [String] = self.except.compactMap { source.rename(RuleFilter($0), to: destination)?.text }
        return BridgeRule(destination.text, except: exceptions, as: self.topics, qos: self.qos)
    }

    /// Creates a rule that forwards the matching topics unchanged at QoS 1.
    public init(stringLiteral topics: String) {
        self.init(topics, as: nil)
    }
}
