extension BrokerConfiguration {
    /// How a share group selects the member that receives a message. Connected members always take precedence.
    public enum ShareStrategy: String, CaseIterable, Sendable {
        /// Members of the publisher's node, in turn. If it has none, those of other nodes, in proportion to their
        /// number.
        case local
        /// Any member of any node.
        case random
        /// All members of all nodes, in turn.
        case roundRobin = "round-robin"
        /// The same member as long as it is connected. Each event loop chooses its own.
        case sticky
        /// By a hash of the publisher's client identifier. All nodes choose alike while the members stay the same.
        case hashClient = "hash-client"
        /// By a hash of the topic. All nodes choose alike while the members stay the same.
        case hashTopic = "hash-topic"
    }
}
