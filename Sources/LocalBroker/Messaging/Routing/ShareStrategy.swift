extension BrokerConfiguration {
    /// How a share group selects the member that receives a message. Connected members always take precedence.
    public enum ShareStrategy: String, CaseIterable, Sendable {
        /// The members on the publisher's node, in turn. If that node has no connected members, the message goes to
        /// another node, chosen in proportion to its number of members.
        case local
        /// Any member of any node.
        case random
        /// All members of all nodes, in turn.
        case roundRobin = "round-robin"
        /// One member for as long as it is connected. Each event loop makes its own choice of member.
        case sticky
        /// By a hash of the publisher's client identifier. All nodes choose alike while the members stay the same.
        case hashClient = "hash-client"
        /// By a hash of the topic. All nodes choose alike while the members stay the same.
        case hashTopic = "hash-topic"
    }
}
