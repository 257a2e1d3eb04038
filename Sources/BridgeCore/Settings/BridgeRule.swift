public import Protocol

/// Selects the messages that a bridge forwards, and their topics at the destination.
public struct BridgeRule: Hashable, Sendable, ExpressibleByStringLiteral {
    /// The topic filter at the source.
    public var topics: String
    /// The topics at the destination, with the same wildcards in the same order; nil to keep them unchanged.
    public var destination: String?
    public var qos: QoS

    public init(_ topics: String, as destination: String? = nil, qos: QoS = .atLeastOnce) {
        self.topics = topics
        self.destination = destination
        self.qos = qos
    }

    /// Creates a rule that forwards the matching topics unchanged at QoS 1.
    public init(stringLiteral topics: String) {
        self.init(topics, as: nil)
    }
}
