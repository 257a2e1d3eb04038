package import Cluster

/// This node's replicas on other nodes, and the replicas that it holds for others.
package struct ReplicasSection: StatusSection {
    /// A replica node that has this node's replica, or is receiving it.
    package struct ReplicaNode: Codable, Equatable, Sendable {
        package var name: String
        /// Whether the replica has everything that this node has acknowledged.
        package var inSync: Bool
        /// The last batch that the replica has.
        package var batch: UInt64

        package enum CodingKeys: String, CodingKey {
            case name
            case inSync = "in_step"
            case batch
        }
    }

    /// A replica that this node holds.
    package struct HostedReplica: Codable, Equatable, Sendable {
        package var primary: String
        package var complete: Bool
        package var batch: UInt64
        package var sessions: Int
        package var bytes: UInt64

        private enum CodingKeys: String, CodingKey {
            case primary = "owner"
            case complete = "whole"
            case batch, sessions, bytes
        }
    }

    /// A promoted replica, which serves a failed node's sessions on this node.
    package struct PromotedReplica: Codable, Equatable, Sendable {
        package var primary: String
        /// The number of sessions that the promoted replica still has.
        package var sessions: Int

        private enum CodingKeys: String, CodingKey {
            case primary = "owner"
            case sessions
        }
    }

    /// A failover that this node has completed.
    package struct Failover: Codable, Equatable, Sendable {
        package var primary: String
        package var sessions: Int
        package var mayBeStale: Bool
        package var ageSeconds: Int

        private enum CodingKeys: String, CodingKey {
            case primary = "owner"
            case sessions
            case mayBeStale = "may_be_stale"
            case ageSeconds = "age_seconds"
        }
    }

    /// The configured number of replica nodes.
    package var wanted: Int
    /// The last batch that this node has stored.
    package var batch: UInt64
    package var replicaNodes: [ReplicaNode]
    package var hostedReplicas: [HostedReplica]
    package var promotedReplicas: [PromotedReplica]
    /// The messages acknowledged while no replica was in sync. `aloneSeconds` is the total time in that state.
    package var unsafeMessages: UInt64
    package var aloneSeconds: UInt64
    /// The number of messages for unreachable nodes' persistent sessions that exist only in this node's memory.
    package var unsafeBacklog: Int
    /// Messages acknowledged while only some of the configured replicas were in sync.
    package var underReplicated: UInt64
    /// How often a session's history of acknowledged messages was truncated.
    package var ledgerOverflows: UInt64
    /// The latest failovers, oldest first; nil if there are none.
    package var failovers: [Failover]?

    package enum CodingKeys: String, CodingKey {
        case wanted, batch, failovers
        case replicaNodes = "backups"
        case hostedReplicas = "copies"
        case promotedReplicas = "stand_ins"
        case unsafeMessages = "unsafe"
        case aloneSeconds = "alone_seconds"
        case unsafeBacklog = "unsafe_backlog"
        case underReplicated = "under_replicated"
        case ledgerOverflows = "ledger_overflows"
    }

    package var text: String {
        let replicaNodes = self.replicaNodes.map { "\($0.name) \($0.inSync ? "in sync" : "syncing")" }
        let hostedReplicas = self.hostedReplicas.map { replica in
            """
            \(replica.primary) \(replica.complete ? "complete" : "syncing"), sessions \(replica.sessions), \
            \(StatusText.bytes(replica.bytes))
            """
        }
        let promotedReplicas = self.promotedReplicas.map { "\($0.primary), sessions \($0.sessions)" }
        let alone = StatusText.duration(seconds: Int(clamping: self.aloneSeconds))
        var section = StatusText.section(
            "replicas",
            [
                ("replicated to", replicaNodes.isEmpty ? "none" : replicaNodes.joined(separator: ", ")),
                ("unreplicated", "\(alone), messages \(self.unsafeMessages)"),
                ("replicas held", hostedReplicas.isEmpty ? "none" : hostedReplicas.joined(separator: "; ")),
            ] + (promotedReplicas.isEmpty ? [] : [("promoted for", promotedReplicas.joined(separator: "; "))])
        )
        if self.unsafeBacklog > 0 {
            section += "  messages held only in memory for unreachable nodes: \(self.unsafeBacklog)\n"
        }
        guard self.wanted > 0, !self.replicaNodes.contains(where: \.inSync) else { return section }
        return section + "  no replica is in sync; newly acknowledged messages exist only on this node\n"
    }
}

extension ReplicasSection {
    package init(_ status: ReplicaStatus) {
        self.init(
            wanted: status.wanted,
            batch: status.batch,
            replicaNodes: status.replicaNodes.map { ReplicaNode(name: $0.name, inSync: $0.isInSync, batch: $0.batch) },
            hostedReplicas: status.replicas.map {
                HostedReplica(
                    primary: $0.primary,
                    complete: $0.isComplete,
                    batch: $0.batch,
                    sessions: $0.sessions,
                    bytes: $0.bytes
                )
            },
            promotedReplicas: status.promotedReplicas.map {
                PromotedReplica(primary: $0.primary, sessions: $0.sessions)
            },
            unsafeMessages: status.unsafeAcknowledgements,
            aloneSeconds: status.unreplicatedSeconds,
            unsafeBacklog: status.unsafeBacklog,
            underReplicated: status.underReplicated,
            ledgerOverflows: status.ledgerOverflows
        )
        guard !status.failovers.isEmpty else { return }
        self.failovers = status.failovers.map {
            Failover(
                primary: $0.primary,
                sessions: $0.sessions,
                mayBeStale: $0.mayBeStale,
                ageSeconds: $0.ageSeconds
            )
        }
    }

    /// The statistics as topics below `$SYS/broker`.
    package static func systemTopicValues(_ status: ReplicaStatus) -> [(name: String, value: Int)] {
        [
            ("replicas/backups", status.replicaNodes.count(where: \.isInSync)),
            ("replicas/copies", status.replicas.count(where: \.isComplete)),
            ("replicas/stand-ins", status.promotedReplicas.count),
            ("replicas/unsafe", Int(clamping: status.unsafeAcknowledgements)),
            ("replicas/alone-seconds", Int(clamping: status.unreplicatedSeconds)),
            ("replicas/under-replicated", Int(clamping: status.underReplicated)),
            ("replicas/ledger-overflows", Int(clamping: status.ledgerOverflows)),
            ("replicas/unsafe-backlog", status.unsafeBacklog),
        ]
    }
}
