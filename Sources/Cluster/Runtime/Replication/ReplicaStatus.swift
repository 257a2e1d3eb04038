/// A snapshot of a node's replication state.
package struct ReplicaStatus: Sendable, Equatable {
    /// A node that has a replica of this node, or is receiving one.
    package struct ReplicaNode: Sendable, Equatable {
        package var name: String
        /// The replica node has everything that this node has acknowledged.
        package var isInSync: Bool
        /// The last batch that the replica node has.
        package var batch: UInt64

        package init(name: String, isInSync: Bool, batch: UInt64) {
            self.name = name
            self.isInSync = isInSync
            self.batch = batch
        }
    }

    /// A replica that this node holds for another node.
    package struct HostedReplica: Sendable, Equatable {
        package var primary: String
        package var isComplete: Bool
        package var batch: UInt64
        package var sessions: Int
        package var bytes: UInt64

        package init(primary: String, isComplete: Bool, batch: UInt64, sessions: Int, bytes: UInt64) {
            self.primary = primary
            self.isComplete = isComplete
            self.batch = batch
            self.sessions = sessions
            self.bytes = bytes
        }
    }

    /// A promoted replica on this node, which serves a failed node's sessions until they are claimed or adopted.
    package struct PromotedReplica: Sendable, Equatable {
        package var primary: String
        /// How many sessions are left.
        package var sessions: Int

        package init(primary: String, sessions: Int) {
            self.primary = primary
            self.sessions = sessions
        }
    }

    /// A failover that this node has completed.
    package struct Failover: Sendable, Equatable {
        package var primary: String
        /// The number of clients whose sessions were recovered.
        package var sessions: Int
        /// The replica may have lacked acknowledged changes.
        package var mayBeStale: Bool
        /// The time since the last session was handed over.
        package var ageSeconds: Int
    }

    /// The configured number of replicas.
    package var wanted = 0
    /// The last batch that this node has stored.
    package var batch: UInt64 = 0
    /// This node's replica nodes, sorted by name.
    package var replicaNodes: [ReplicaNode] = []
    /// The in-sync replicas span fewer zones than they could.
    package var lacksZones: Bool = false
    package var replicas: [HostedReplica] = []
    package var promotedReplicas: [PromotedReplica] = []
    /// The latest failovers, oldest first.
    package var failovers: [Failover] = []
    /// The number of messages that were acknowledged while no replica was in sync, and the total seconds without an
    /// in-sync replica.
    package var unsafeAcknowledgements: UInt64 = 0
    package var unreplicatedSeconds: UInt64 = 0
    /// Messages for the persistent sessions of unreachable nodes that are only in this node's memory.
    package var unsafeBacklog: Int = 0
    /// Messages acknowledged while only some of the configured replicas were in sync.
    package var underReplicated: UInt64 = 0
    /// How often a session's history of acknowledged messages was truncated.
    package var ledgerOverflows: UInt64 = 0

    package init() {}
}
