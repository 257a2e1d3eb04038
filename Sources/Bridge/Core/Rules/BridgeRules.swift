package import Protocol

/// The topic rules of a bridge, by direction. In each direction, the rules of `both` come last.
package struct BridgeRules: Sendable {
    /// Maps local topics to remote topics.
    package let outgoing: TopicMap
    /// Maps remote topics to local topics.
    package let incoming: TopicMap
    /// The outgoing rules whose messages never wait for a batch; nil if there are none.
    let urgent: TopicMap?
    /// Whether the bridge subscribes to remote topics that it also publishes to.
    package let mayEcho: Bool

    /// The configuration must be valid.
    package init(_ configuration: BridgeConfiguration, maximumQoS: QoS = .exactlyOnce) {
        let outgoing: [BridgeRule] = configuration.outgoing + configuration.both
        let incoming: [BridgeRule] = configuration.incoming + configuration.both.map(\.reversed)
        self.outgoing = TopicMap(outgoing, maximumQoS: maximumQoS)
        self.incoming = TopicMap(incoming, maximumQoS: maximumQoS)
        self.urgent = outgoing.contains(where: \.isUrgent) ? TopicMap(outgoing.filter(\.isUrgent)) : nil
        let subscribed: [RuleFilter] = self.incoming.sources
        self.mayEcho = self.outgoing.destinations.contains { subscribed.contains(where: $0.overlaps) }
    }

    /// Whether the incoming rules cover all local topics of an outgoing filter.
    package func isTwoWay(_ filter: String) -> Bool {
        let outgoing: RuleFilter = RuleFilter(filter)
        return self.mayEcho && self.incoming.destinations.contains { $0.intersection(outgoing) == outgoing }
    }
}
