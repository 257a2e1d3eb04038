package import Protocol

/// The topic rules of a bridge, by direction. In each, the rules of `both` come last.
package struct BridgeRules: Sendable {
    /// From local to remote topics.
    package let outgoing: TopicMap
    /// From remote to local topics.
    package let incoming: TopicMap
    /// Whether the bridge subscribes to remote topics that it also publishes to.
    package let mayEcho: Bool

    /// The configuration must be valid.
    package init(_ configuration: BridgeConfiguration, maximumQoS: QoS = .exactlyOnce) {
        let reversed: [BridgeRule] = configuration.both.map {
            BridgeRule($0.destination ?? $0.topics, as: $0.topics, qos: $0.qos)
        }
        let outgoing: [BridgeRule] = configuration.outgoing + configuration.both
        let incoming: [BridgeRule] = configuration.incoming + reversed
        self.outgoing = TopicMap(outgoing, maximumQoS: maximumQoS)
        self.incoming = TopicMap(incoming, maximumQoS: maximumQoS)
        let published: [TopicPattern] = outgoing.map { TopicPattern($0.destination ?? $0.topics) }
        let subscribed: [TopicPattern] = incoming.map { TopicPattern($0.topics) }
        self.mayEcho = published.contains { subscribed.contains(where: $0.overlaps) }
    }
}
