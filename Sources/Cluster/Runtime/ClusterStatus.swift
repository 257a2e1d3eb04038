/// The state of a node's links and table at one moment.
package struct ClusterStatus: Sendable, Equatable {
    /// This node's own table of subscriptions, of which the peers have replicas.
    package var tableSequence: UInt64 = 0
    package var tableCount = 0
    package var tableDigest: UInt64 = 0
    package var totals = LinkTotals()
    /// When the link certificate expires, in seconds since the Unix epoch; nil without one.
    package var certificateExpirySeconds: Int?
    /// The statistics of each peer's links, sorted by peer name.
    package var links: [LinkStatistics] = []
    package var outbox: [OutboxStatus] = []
    package var adoptions: [AdoptionStatus] = []
    /// Nil if this node neither has replicas nor holds any.
    package var replicas: ReplicaStatus?

    package init() {}
}
