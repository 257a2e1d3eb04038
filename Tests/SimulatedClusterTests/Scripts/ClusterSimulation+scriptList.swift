/// Sequences that random faults rarely produce. Unless a script says otherwise, three nodes have one replica each, and
/// the seed chooses their disks and timing. All checks apply, and no node failure or network partition excuses a lost
/// message.
extension ClusterSimulation {
    enum Script: String, CaseIterable {
        /// Replication starts automatically when a second node joins, and the first one dies as soon as it has a
        /// replica.
        case deathAfterJoin
        /// A batch is lost with the connection to the replica node, and the primary dies soon after.
        case lostBatch
        /// A node dies with unreplicated messages from a local and a remote publisher.
        case deathBeforeReplication
        /// A node dies with messages that are replicated, but not yet acknowledged to their publisher.
        case deathBeforeAcknowledgement
        /// The source of a migration dies after it has confirmed messages that followed their sender's marker.
        case deathOfSource
        /// The destination of a migration dies before it has replicated the session, whose client has published
        /// meanwhile.
        case deathOfDestination
        /// A client changes sides of a partition in the middle of QoS 2 exchanges.
        case changeOfSides
        /// The destination of a migration is isolated for a few seconds before it has replicated the session.
        /// Meanwhile, the client of another of its sessions, with the same filter, moves to the replica node.
        case migrationBeforePartition
        /// A node continues without a replica, dies, and returns after its outdated replica was promoted.
        case staleReplicaPromoted
        /// A node dies after it has changed replica nodes, and the former one still has a replica.
        case formerReplicaNode
        /// A node dies while a migration between the two others waits for its marker.
        case lostMarker
        /// A marker reaches the destination of a migration, and the source briefly declares its sender dead.
        case earlyMarker
        /// A node responds to a claim, and declares the claimant dead before the response has arrived.
        case lostResponse
        /// A node dies just after a share group member has migrated away, while its replica still has that member's
        /// messages.
        case migratedMember
        /// Messages for share groups are in flight to a node that is killed.
        case groupsAtDeath
        /// As `groupsAtDeath`, but the node is only isolated, and its replica is promoted.
        case groupsInPartition
        /// As `groupsAtDeath`, but the host is gone for longer than its peers keep a backlog for it.
        case groupsInLongOutage
        /// A node dies with QoS 2 messages for a connected subscriber that are not yet replicated.
        case deathBeforeDelivery
        /// A node dies after receiving a PUBREC that is not yet replicated.
        case deathBeforeRelease
        /// The destination of a migration dies before it has replicated the session, so the source must still have it.
        case unreplicatedMigration
        /// The destination has replicated the session, but dies before the source learns of that.
        case unconfirmedMigration
        /// A client claims its session from a promoted replica that is not yet linked with the publisher's node.
        case claimBeforeLink
        /// A node restarts, with or without its data, before the publisher's node knows of its promoted replica.
        case restartBeforeLink
        /// A node that was declared dead returns while a client waits for its promoted replica.
        case returnDuringClaim
        /// A node dies while its replica node and the publisher's node have declared each other dead.
        case deathInPartition
        /// A client with a will stays connected to a node that is isolated for ten seconds.
        case connectedBehindPartition
        /// The node of an offline client is isolated three times in a row.
        case repeatedPartitions
        /// Clients unsubscribe at an isolated node while the other side has provisional copies of their sessions.
        case unsubscribeBehindPartition
        /// Clients end their sessions with Clean Start at an isolated node.
        case cleanStartBehindPartition
        /// A node dies before it has received the provisional copy that it is merging into its own session.
        case deathDuringMerge
        /// A client acknowledges messages before its node notices that it is isolated.
        case acknowledgedBeforeDetection
        /// A client drains its queue at the replica node while its own node is stalled.
        case drainDuringStall
        /// A client drains its queue at the replica node, which fails before the isolated node returns.
        case failureAfterDrain
        /// A client drains its queue and moves to a node that joins during a five-minute outage.
        case joinDuringLongOutage
        /// All nodes stop gracefully. The last one restarts twice, and meets an outdated replica of its sessions.
        case orderlyRestarts
        /// As `orderlyRestarts`, with five minutes before and after the client drains its queue.
        case slowOrderlyRestarts
        /// Two new nodes run without any fault, and so keep no ledger or delivery history.
        case healthyPair
        /// A stalled node resumes after its clients have failed over.
        case willsAfterStall
        /// An isolated node publishes the wills of clients that have failed over.
        case willsBehindPartition
        /// A node restarts with the stored wills of clients that have failed over.
        case willsAfterRestart
        /// As `willsAfterRestart`, without replication.
        case willsAfterUnreplicatedRestart
        /// The link that carries a will to a third node is delayed during a takeover.
        case willOnDelayedLink
        /// Devices change nodes at the same moment, in a cluster that is large enough to defer relayed connections.
        case reconnectStorm
        /// Clients connect, migrate and publish retained messages while a node without sessions is frozen.
        case frozenUnrelatedNode
        /// A stalled node resumes with the CONNECT of a client that has given up and is connected to another node.
        case abandonedConnect
        /// Two sessions change places while an isolated node has a backlog for them.
        case backlogAfterMigration
        /// A session migrates within 500 ms of the end of a partition.
        case migrationAroundHeal
        /// A forwarded backlog takes longer than the destination waits for it.
        case delayedForwarding
        /// A session migrates 40 times during a partition.
        case manyResidualQueues
        /// The source of a migration fails after it has received a backlog for the session.
        case residualQueueFailover
        /// As `residualQueueFailover`, but the source restarts at once.
        case residualQueueRestart
        /// As `residualQueueFailover`, after the session has returned to the source.
        case residualQueueBesideSession
        /// As `residualQueueFailover`, after Clean Start has ended the session.
        case residualQueueAfterCleanStart
        /// As `residualQueueFailover`, but the source stops gracefully.
        case residualQueueAtStop
        /// The destination fails before it has stored a forwarded backlog.
        case unconfirmedBacklog
        /// A session has migrated twice, and the node in between fails while it forwards a backlog.
        case brokenChain
        /// A node dies during a steady stream from a peer, with deliveries that have not reached their subscriber.
        case deathDuringDeferral
        /// An idle node dies as soon as its lazy deletions must have been replicated.
        case deathAfterLazyWrite
        /// A subscriber keeps acknowledging messages, but is slower than a publisher on another node.
        case slowSubscriber
        /// A link loses packets, or is reset, while a persistent client subscribes.
        case subscriptionOnLossyLink
        /// All nodes stop gracefully, and accept messages as they start again in the same order.
        case staggeredRestart
        /// An isolated node accepts messages, and restarts after a power failure and again after a graceful stop.
        case isolatedRestart
        /// An isolated node accepts more messages than a link's queue holds.
        case deepOutbox
        /// A partition lasts longer than the links keep a backlog.
        case longPartition
        /// A session migrates while the node that has messages for it is down.
        case migrationPastOutbox
        /// The disk of a node with an outbox is lost.
        case outboxFailover
        /// A promoted replica stores a message, its host dies, and the primary returns first.
        case deathBeforeAdoption
        /// A restarted node promotes a replica that lacks a session, while a third node publishes to that session.
        case oldReplica
        /// As `oldReplica`, but the replica node has kept running, and the primary has stopped using it.
        case abandonedReplica
        /// A node discards sessions that were adopted, and then gets no routes from the adopting node.
        case restartAfterAdoption
        /// The destination of a migration dies after the arriving session has queued messages for its share group.
        case arrivingMember
        /// A client acknowledges messages while another node is unresponsive and not yet declared dead.
        case unresponsiveBystander
        /// A client acknowledges messages while the source of its migration may still have them on disk.
        case acknowledgedAfterMigration
        /// A node restarts before any peer has heard of a client's latest connection.
        case unannouncedConnection
        /// Workers with deep queues are replaced by new ones, while their sessions end or their node dies.
        case replacedWorkers
        /// A node dies while it passes an offline member's QoS 2 jobs to other nodes.
        case deathDuringJobTransfer
        /// A partition outlasts the delay of the wills of clients that stay connected, or are gone.
        case presumedWills
        /// Both sides of a partition write to one retained topic.
        case retainedConflict
        /// A publisher changes nodes with a QoS 2 message that its failing node could not store.
        case receiptOnFailingDisk
        /// A delayed will becomes due while its node is starting, and the subscriber's node is down.
        case willDuringStartup
        /// A replica cannot be promoted until its disk works again.
        case promotionOnFailingDisk
        /// An isolated node has jobs for a node that leaves, and the only node that saw it leave loses its member
        /// records.
        case jobsAfterMissedDeparture
        /// An isolated node has jobs for a node that fails over and returns with an empty disk.
        case jobsAfterMissedFailover
        /// A backlog of jobs arrives after the group's only member has migrated to an unreachable node.
        case jobsForUnreachableMember
        /// A retained value survives only in the replica of a queue.
        case retainedValueOnlyInQueue
        /// Both sides of a partition promote replicas of one node.
        case rivalPromotions
        /// A new subscriber's shard stalls while a device's will and its next birth message wait in the mailbox.
        case willBehindReplay
        /// A node restarts and accepts messages while the promotion of its replica waits for a disk.
        case restartDuringPromotion
        /// A publisher is busy when a partition heals that has outlasted the backlog for an adopted session.
        case healAfterExpiredBacklog
        /// A session leaves a node whose disk is failing, and returns to it with new messages.
        case returnToFailingDisk
        /// A node without a replica loses power as soon as a client with a will is connected.
        case powerLossAfterConnAck
        /// An isolated node publishes a will, and loses power before it notices the partition.
        case willOnUnconfirmedLink
        /// An old replica publishes a will whose subscriber is only on the failed node's disk.
        case willFromOldReplica
        /// QoS 2 jobs are sent to a promoted replica that completes its failover behind a partition.
        case jobsForFinishedPromotion
        /// A node dies as soon as a returning worker has received its queued QoS 2 jobs.
        case deathAfterResumption
        /// A node dies after it has given jobs to a session whose state it had sent to another node.
        case departingMember
        /// A device does not return after it was disconnected because of a false will.
        case willAfterFalseWill
        /// The copy of a session ends during a network partition, and the original continues.
        case returnAfterEndedCopy
        /// A client discards its session while the session is still in a promoted replica.
        case cleanStartBeforeAdoption
        /// An adopted session is adopted again while its node is frozen.
        case twoProvisionalCopies
        /// A QoS 0 subscriber migrates to a node whose messages wait in the outbox.
        case migrationDuringMergeWait
        /// A QoS 2 subscriber migrates away from a node whose messages wait in the outbox.
        case departureDuringMergeWait
        /// A subscriber migrates to a node that restarts twice before a QoS 2 message is retransmitted.
        case arrivalBetweenRestarts
        /// The adopted copy of a QoS 1 member's session gives away a QoS 2 job that the original still has.
        case jobInBothCopies
        /// A node that was once wrongly declared dead dies before its QoS 2 message reaches a subscriber that has
        /// migrated away.
        case deathAfterFalsePromotion
        /// A restarted node receives jobs for its former member before it knows the other members.
        case jobsForEmptyNode
        /// A session migrates to a member whose sessions an isolated node has adopted, and which that node finds last.
        case migrationToReleasedMember
        /// A node restarts without its sessions. They are in its promoted replica, which the publisher's node cannot
        /// reach.
        case restartBesideUnseenPromotion
        /// Without storage, the destination of a migration sends a QoS 2 message and dies before the source hears from
        /// it.
        case rollbackWithoutStorage
        /// A restarted node has discarded its sessions, and loses its partner for 40 minutes before the partner has
        /// adopted them.
        case outageDuringAdoption
        /// A node joins and accepts messages after a member has failed, but before any node has declared the member
        /// dead.
        case joinBeforeDetection
        /// A node returns after its failover, reaches one peer before the other, and leaves again at once.
        case briefReturn
        /// A node starts while the subscription table of a promoted replica, whose primary has restarted, is delayed.
        case startBesidePromotion
        /// As `startBesidePromotion`, but the node learns of the promoted replica while it waits for stored routes.
        case promotionFoundAtStartup
        /// As `startBesidePromotion`, but the node finds the promoted replica's host only after it has accepted clients.
        case promotionFoundAfterStartup
        /// As `startBesidePromotion`, but the table is delayed for longer than the node waits for it.
        case promotionOutlastsStartup

        /// Whether the script simulates several minutes, which needs the optimized build.
        var isLong: Bool {
            switch self {
            case .groupsInLongOutage, .joinDuringLongOutage, .slowOrderlyRestarts, .longPartition: true
            default: false
            }
        }

        var replicas: Int {
            switch self {
            case .willsAfterUnreplicatedRestart, .powerLossAfterConnAck, .arrivalBetweenRestarts, .jobsForEmptyNode: 0
            case .rollbackWithoutStorage: 0
            case .rivalPromotions: 2
            default: 1
            }
        }

        var needsDisks: Bool {
            switch self {
            case .staleReplicaPromoted, .deathAfterJoin, .joinDuringLongOutage, .orderlyRestarts, .slowOrderlyRestarts:
                true
            case .staggeredRestart, .isolatedRestart, .deepOutbox, .longPartition, .migrationPastOutbox,
                .outboxFailover, .deathBeforeAdoption:
                true
            case .healthyPair, .willsAfterRestart, .willsAfterUnreplicatedRestart: true
            case .restartAfterAdoption, .arrivingMember, .deathAfterResumption: true
            case .startBesidePromotion, .promotionFoundAtStartup, .promotionFoundAfterStartup,
                .promotionOutlastsStartup:
                true
            case .departingMember, .willAfterFalseWill, .returnAfterEndedCopy, .twoProvisionalCopies,
                .migrationDuringMergeWait, .departureDuringMergeWait, .arrivalBetweenRestarts, .jobInBothCopies,
                .migrationToReleasedMember, .restartBesideUnseenPromotion, .deathAfterFalsePromotion,
                .cleanStartBeforeAdoption, .outageDuringAdoption, .joinBeforeDetection:
                true
            case .powerLossAfterConnAck, .willOnUnconfirmedLink, .willFromOldReplica, .jobsForFinishedPromotion,
                .briefReturn:
                true
            case .receiptOnFailingDisk, .willDuringStartup, .promotionOnFailingDisk, .jobsAfterMissedDeparture,
                .jobsAfterMissedFailover, .jobsForUnreachableMember, .retainedValueOnlyInQueue, .rivalPromotions,
                .restartDuringPromotion, .healAfterExpiredBacklog, .returnToFailingDisk:
                true
            case .oldReplica, .abandonedReplica, .unresponsiveBystander, .acknowledgedAfterMigration,
                .unannouncedConnection:
                true
            default: false
            }
        }

        var needsAccurateClocks: Bool {
            switch self {
            case .willsAfterStall, .willsBehindPartition, .willOnDelayedLink, .reconnectStorm: true
            case .frozenUnrelatedNode, .presumedWills, .retainedConflict: true
            case .willsAfterRestart, .willsAfterUnreplicatedRestart: true
            default: false
            }
        }

        /// The fault profile whose rules apply to the script.
        var profile: FaultProfile {
            switch self {
            case .lostBatch, .deathBeforeReplication, .deathBeforeAcknowledgement, .lostMarker, .migratedMember,
                .groupsAtDeath:
                .crashes
            case .deathAfterJoin, .deathOfSource, .deathOfDestination: .crashes
            case .deathBeforeDelivery, .deathBeforeRelease, .unreplicatedMigration, .unconfirmedMigration: .crashes
            case .claimBeforeLink, .restartBeforeLink, .deathInPartition: .crashes
            case .returnDuringClaim, .connectedBehindPartition, .repeatedPartitions: .partitions
            case .unsubscribeBehindPartition, .cleanStartBehindPartition, .deathDuringMerge: .partitions
            case .changeOfSides, .migrationBeforePartition, .groupsInPartition, .earlyMarker, .lostResponse: .partitions
            case .staleReplicaPromoted, .formerReplicaNode, .groupsInLongOutage: .all
            case .acknowledgedBeforeDetection, .willsBehindPartition, .willOnDelayedLink: .partitions
            case .drainDuringStall, .willsAfterStall, .frozenUnrelatedNode, .abandonedConnect: .pauses
            case .failureAfterDrain, .joinDuringLongOutage, .orderlyRestarts, .slowOrderlyRestarts: .all
            case .willsAfterRestart, .willsAfterUnreplicatedRestart: .all
            case .backlogAfterMigration, .migrationAroundHeal, .delayedForwarding, .manyResidualQueues: .partitions
            case .residualQueueFailover, .residualQueueRestart, .residualQueueBesideSession,
                .residualQueueAfterCleanStart:
                .all
            case .residualQueueAtStop, .unconfirmedBacklog, .brokenChain: .all
            case .staggeredRestart, .isolatedRestart, .deepOutbox, .longPartition, .migrationPastOutbox,
                .outboxFailover, .deathBeforeAdoption:
                .all
            case .oldReplica, .abandonedReplica, .unresponsiveBystander, .acknowledgedAfterMigration,
                .unannouncedConnection:
                .all
            case .restartAfterAdoption, .arrivingMember, .deathAfterResumption: .all
            case .startBesidePromotion, .promotionFoundAtStartup, .promotionFoundAfterStartup,
                .promotionOutlastsStartup:
                .all
            case .departingMember, .willAfterFalseWill, .returnAfterEndedCopy, .twoProvisionalCopies,
                .migrationDuringMergeWait, .departureDuringMergeWait, .arrivalBetweenRestarts, .jobInBothCopies,
                .migrationToReleasedMember, .restartBesideUnseenPromotion, .deathAfterFalsePromotion,
                .cleanStartBeforeAdoption, .outageDuringAdoption, .joinBeforeDetection:
                .all
            case .powerLossAfterConnAck, .willOnUnconfirmedLink, .willFromOldReplica, .jobsForFinishedPromotion,
                .briefReturn:
                .all
            case .receiptOnFailingDisk, .willDuringStartup, .promotionOnFailingDisk, .jobsAfterMissedDeparture,
                .jobsAfterMissedFailover, .jobsForUnreachableMember, .retainedValueOnlyInQueue, .rivalPromotions,
                .restartDuringPromotion, .healAfterExpiredBacklog, .returnToFailingDisk:
                .all
            case .replacedWorkers, .deathDuringJobTransfer, .jobsForEmptyNode, .rollbackWithoutStorage: .crashes
            case .presumedWills, .retainedConflict: .partitions
            case .deathDuringDeferral, .deathAfterLazyWrite: .crashes
            case .healthyPair, .subscriptionOnLossyLink, .slowSubscriber, .reconnectStorm, .willBehindReplay: .links
            }
        }
    }
}
