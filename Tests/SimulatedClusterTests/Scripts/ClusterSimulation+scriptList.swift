/// Sequences that random faults rarely produce. Unless a script says otherwise, three nodes have one replica each, and
/// the seed chooses their disks and timing. All checks apply, and no node failure or network partition excuses a lost
/// message. A script's *rule* is the behavior of the broker that it tests.
extension ClusterSimulation {
    enum Script: String, CaseIterable {
        /// Replication starts automatically when a second node joins, and the first one dies as soon as it has a
        /// replica.
        /// Rule: No new session starts while a linked node has a replica of the old one.
        case deathAfterJoin
        /// A batch is lost with the connection to the replica node, and the primary dies soon after.
        case lostBatch
        /// A node dies with unreplicated messages from a local and a remote publisher.
        /// Rules: A node confirms a message only after replicating it. A promoted replica receives the messages that
        /// peers held for the primary.
        case deathBeforeReplication
        /// A node dies with messages that are replicated, but not yet acknowledged to their publisher.
        /// Rule: Peers resume from the position stored in the replica.
        case deathBeforeAcknowledgement
        /// The source of a migration dies after it has confirmed messages that followed their sender's marker.
        /// Rule: A migration's source first waits for all messages sent to it before the migration.
        case deathOfSource
        /// The destination of a migration dies before it has replicated the session, whose client has published
        /// meanwhile.
        case deathOfDestination
        /// A client changes sides of a partition in the middle of QoS 2 exchanges.
        /// Rule: A promoted replica uses packet identifiers that the primary has not used.
        case changeOfSides
        /// The destination of a migration is isolated for a few seconds before it has replicated the session.
        /// Meanwhile, the client of another of its sessions, with the same filter, moves to the replica node.
        /// Rule: A primary that may be alive is also sent everything that its promoted replica receives.
        case migrationBeforePartition
        /// A node continues without a replica, dies, and returns after its outdated replica was promoted.
        /// Rule: A returning node discards its sessions only if the promoted replica was complete.
        case staleReplicaPromoted
        /// A node dies after it has changed replica nodes, and the former one still has a replica.
        /// Rule: A former replica node discards its replica when a newer one is promoted.
        case formerReplicaNode
        /// A node dies while a migration between the two others waits for its marker.
        case lostMarker
        /// A marker reaches the destination of a migration, and the source briefly declares its sender dead.
        /// Rule: A migration's source first waits for all messages sent to it before the migration.
        case earlyMarker
        /// A node responds to a claim, and declares the claimant dead before the response has arrived.
        case lostResponse
        /// A node dies just after a share group member has migrated away, while its replica still has that member's
        /// messages.
        /// Rule: A promoted replica is told which sessions had left the primary.
        case migratedMember
        /// Messages for share groups are in flight to a node that is killed.
        case groupsAtDeath
        /// As `groupsAtDeath`, but the node is only isolated, and its replica is promoted.
        case groupsInPartition
        /// As `groupsAtDeath`, but the host is gone for longer than its peers keep a backlog for it.
        case groupsInLongOutage
        /// A node dies with QoS 2 messages for a connected subscriber that are not yet replicated.
        /// Rule: A QoS 2 message is replicated before it is delivered.
        case deathBeforeDelivery
        /// A node dies after receiving a PUBREC that is not yet replicated.
        /// Rule: PUBREC is replicated before PUBREL is sent.
        case deathBeforeRelease
        /// The destination of a migration dies before it has replicated the session, so the source must still have it.
        /// Rule: The source keeps the session until the destination has stored it.
        case unreplicatedMigration
        /// The destination has replicated the session, but dies before the source learns of that.
        /// Rule: If the destination dies, the source waits for the destination's promoted replica, which may have the
        /// session.
        case unconfirmedMigration
        /// A client claims its session from a promoted replica that is not yet linked with the publisher's node.
        /// Rule: A promoted replica serves sessions only once it is linked with all nodes.
        case claimBeforeLink
        /// A node restarts, with or without its data, before the publisher's node knows of its promoted replica.
        /// Rules: With storage, a restarted node asks whether its replica was promoted. With storage, peers learn of
        /// the promoted replica before they link with the restarted node. Without storage, messages for a node's
        /// previous process are held for its replica.
        case restartBeforeLink
        /// A node that was declared dead returns while a client waits for its promoted replica.
        /// Rule: A primary that turns out to be alive is asked for the session instead of its replica.
        case returnDuringClaim
        /// A node dies while its replica node and the publisher's node have declared each other dead.
        /// Rule: Messages for a dead node reach its sessions after a partition from its replica node heals.
        case deathInPartition
        /// A client with a will stays connected to a node that is isolated for ten seconds.
        /// Rule: A client behind a partition stays connected and gets QoS 2 messages once, in order; its will is not
        /// published.
        case connectedBehindPartition
        /// The node of an offline client is isolated three times in a row.
        /// Rule: Merging a provisional session does not duplicate queued messages.
        case repeatedPartitions
        /// Clients unsubscribe at an isolated node while the other side has provisional copies of their sessions.
        /// Rule: Merging does not restore a removed subscription.
        case unsubscribeBehindPartition
        /// Clients end their sessions with Clean Start at an isolated node.
        /// Rule: Merging does not restore a session that Clean Start ended.
        case cleanStartBehindPartition
        /// A node dies before it has received the provisional copy that it is merging into its own session.
        /// Rule: The source of a merge keeps its session if the destination dies.
        case deathDuringMerge
        /// A client acknowledges messages before its node notices that it is isolated.
        /// Rule: Acknowledgements from just before a partition is noticed are remembered.
        case acknowledgedBeforeDetection
        /// A client drains its queue at the replica node while its own node is stalled.
        /// Rule: A node that resumes does not replay a queue that was drained elsewhere.
        case drainDuringStall
        /// A client drains its queue at the replica node, which fails before the isolated node returns.
        /// Rule: The delivery history is replicated.
        case failureAfterDrain
        /// A client drains its queue and moves to a node that joins during a five-minute outage.
        /// Rule: A node that joins during an outage keeps histories too.
        case joinDuringLongOutage
        /// All nodes stop gracefully. The last one restarts twice, and meets an outdated replica of its sessions.
        /// Rule: The delivery history is stored, and kept while a stopped node may return.
        case orderlyRestarts
        /// As `orderlyRestarts`, with five minutes before and after the client drains its queue.
        case slowOrderlyRestarts
        /// Two new nodes run without any fault, and so keep no ledger or delivery history.
        case healthyPair
        /// A stalled node resumes after its clients have failed over.
        /// Rule: A returning node's wills take effect only for clients that are gone.
        case willsAfterStall
        /// An isolated node publishes the wills of clients that have failed over.
        /// Rule: A returning node's wills take effect only for clients that are gone.
        case willsBehindPartition
        /// A node restarts with the stored wills of clients that have failed over.
        /// Rule: A returning node's wills take effect only for clients that are gone.
        case willsAfterRestart
        /// As `willsAfterRestart`, without replication.
        case willsAfterUnreplicatedRestart
        /// The link that carries a will to a third node is delayed during a takeover.
        /// Rule: A takeover waits briefly for the will to reach other nodes; a later will is dropped.
        case willOnDelayedLink
        /// Devices change nodes at the same moment, in a cluster that is large enough to defer relayed connections.
        case reconnectStorm
        /// Clients connect, migrate and publish retained messages while a node without sessions is frozen.
        /// Rule: A frozen node without sessions delays CONNACK and a retained PUBACK only briefly.
        case frozenUnrelatedNode
        /// A stalled node resumes with the CONNECT of a client that has given up and is connected to another node.
        /// Rule: A stalled node does not take a session for a connection that its client has closed.
        case abandonedConnect
        /// Two sessions change places while an isolated node has a backlog for them.
        /// Rule: Without a further fault, the backlog arrives once and in order.
        case backlogAfterMigration
        /// A session migrates within 500 ms of the end of a partition.
        /// Rule: Without a further fault, the backlog arrives once and in order.
        case migrationAroundHeal
        /// A forwarded backlog takes longer than the destination waits for it.
        /// Rule: Only the order of the backlog is affected.
        case delayedForwarding
        /// A session migrates 40 times during a partition.
        /// Rule: Only the order of the backlog is affected.
        case manyResidualQueues
        /// The source of a migration fails after it has received a backlog for the session.
        /// Rule: The backlog survives the source.
        case residualQueueFailover
        /// As `residualQueueFailover`, but the source restarts at once.
        case residualQueueRestart
        /// As `residualQueueFailover`, after the session has returned to the source.
        case residualQueueBesideSession
        /// As `residualQueueFailover`, after Clean Start has ended the session.
        /// Rule: A residual queue does not revive an ended session.
        case residualQueueAfterCleanStart
        /// As `residualQueueFailover`, but the source stops gracefully.
        case residualQueueAtStop
        /// The destination fails before it has stored a forwarded backlog.
        /// Rule: The backlog survives.
        case unconfirmedBacklog
        /// A session has migrated twice, and the node in between fails while it forwards a backlog.
        /// Rule: The backlog survives.
        case brokenChain
        /// A node dies during a steady stream from a peer, with deliveries that have not reached their subscriber.
        /// Rule: A deferred delivery from a peer survives the death of the subscriber's node.
        case deathDuringDeferral
        /// An idle node dies as soon as its lazy deletions must have been replicated.
        /// Rule: An idle node replicates its lazy deletions in time.
        case deathAfterLazyWrite
        /// A subscriber keeps acknowledging messages, but is slower than a publisher on another node.
        /// Rule: A slow subscriber slows publishers on other nodes, and keeps the messages in flight.
        case slowSubscriber
        /// A link loses packets, or is reset, while a persistent client subscribes.
        /// Rule: SUBACK for a persistent session outlasts packet loss and a reset link.
        case subscriptionOnLossyLink
        /// All nodes stop gracefully, and accept messages as they start again in the same order.
        /// Rule: A node stores messages for members that it has not seen since it started.
        case staggeredRestart
        /// An isolated node accepts messages, and restarts after a power failure and again after a graceful stop.
        /// Rule: A node stores messages for members that it has not seen since it started.
        case isolatedRestart
        /// An isolated node accepts more messages than a link's queue holds.
        /// Rule: The outbox has neither the size limit nor the time limit of a link's backlog.
        case deepOutbox
        /// A partition lasts longer than the links keep a backlog.
        /// Rule: The outbox has neither the size limit nor the time limit of a link's backlog.
        case longPartition
        /// A session migrates while the node that has messages for it is down.
        /// Rule: The outbox reaches a session that has migrated, and survives the loss of its own disk.
        case migrationPastOutbox
        /// The disk of a node with an outbox is lost.
        /// Rule: The outbox reaches a session that has migrated, and survives the loss of its own disk.
        case outboxFailover
        /// A promoted replica stores a message, its host dies, and the primary returns first.
        /// Rule: A replica that is promoted twice keeps the messages of its first promotion.
        case deathBeforeAdoption
        /// A restarted node promotes a replica that lacks a session, while a third node publishes to that session.
        /// Rule: An old replica does not take the messages for sessions that it lacks.
        case oldReplica
        /// As `oldReplica`, but the replica node has kept running, and the primary has stopped using it.
        case abandonedReplica
        /// A node discards sessions that were adopted, and then gets no routes from the adopting node.
        /// Rule: A node keeps the routes of its adopted sessions.
        case restartAfterAdoption
        /// The destination of a migration dies after the arriving session has queued messages for its share group.
        /// Rule: A migrating session's messages for share groups survive the death of either node.
        case arrivingMember
        /// A client acknowledges messages while another node is unresponsive and not yet declared dead.
        /// Rule: A delivery history is stored after a missed heartbeat or a migration.
        case unresponsiveBystander
        /// A client acknowledges messages while the source of its migration may still have them on disk.
        /// Rule: A delivery history is stored after a missed heartbeat or a migration.
        case acknowledgedAfterMigration
        /// A node restarts before any peer has heard of a client's latest connection.
        /// Rule: A restarted node knows the connections whose wills it has stored.
        case unannouncedConnection
        /// Workers with deep queues are replaced by new ones, while their sessions end or their node dies.
        /// Rule: Jobs reach new workers from deep queues, ended sessions and failed nodes.
        case replacedWorkers
        /// A node dies while it passes an offline member's QoS 2 jobs to other nodes.
        /// Rule: A QoS 2 job arrives once if its node dies while moving it.
        case deathDuringJobTransfer
        /// A partition outlasts the delay of the wills of clients that stay connected, or are gone.
        /// Rule: A client that outlives its will is disconnected once, without a second will.
        case presumedWills
        /// An isolated replica node returns with false wills, and reaches a third node before their clients' node does.
        /// Rule: A third node waits for the refutation of a false will.
        case lateRefutation
        /// Both sides of a partition write to one retained topic.
        /// Rule: Subscribers on both sides of a partition end on the winning retained value.
        case retainedConflict
        /// A publisher changes nodes with a QoS 2 message that its failing node could not store.
        /// Rule: The receipt of an unstored QoS 2 message does not migrate.
        case receiptOnFailingDisk
        /// A delayed will becomes due while its node is starting, and the subscriber's node is down.
        /// Rule: A starting node first gets its peers' routes.
        case willDuringStartup
        /// A replica cannot be promoted until its disk works again.
        /// Rule: A promotion is retried, and the better of two promoted replicas wins.
        case promotionOnFailingDisk
        /// An isolated node has jobs for a node that leaves, and the only node that saw it leave loses its member
        /// records.
        /// Rule: An isolated node's jobs reach a member that has changed nodes.
        case jobsAfterMissedDeparture
        /// An isolated node has jobs for a node that leaves. The only node that saw it leave is then replaced.
        /// Rule: An isolated node's jobs reach a member that has changed nodes.
        case jobsAfterUnwitnessedDeparture
        /// An isolated node has jobs for a node that fails over and returns with an empty disk.
        /// Rule: An isolated node's jobs reach a member that has changed nodes.
        case jobsAfterMissedFailover
        /// A backlog of jobs arrives after the group's only member has migrated to an unreachable node.
        /// Rule: An isolated node's jobs reach a member that has changed nodes.
        case jobsForUnreachableMember
        /// A retained value survives only in the replica of a queue.
        /// Rule: The retained store adopts a value that survives only in a queue, and sends it to its peers at once.
        case retainedValueOnlyInQueue
        /// Both sides of a partition promote replicas of one node.
        /// Rule: A promotion is retried, and the better of two promoted replicas wins.
        case rivalPromotions
        /// A new subscriber's shard stalls while a device's will and its next birth message wait in the mailbox.
        /// Rule: A will does not follow a newer retained value that was sent for a new subscription.
        case willBehindReplay
        /// A node restarts and accepts messages while the promotion of its replica waits for a disk.
        /// Rule: A node that restarts during a slow promotion keeps its sessions.
        case restartDuringPromotion
        /// A publisher is busy when a partition heals that has outlasted the backlog for an adopted session.
        /// Rule: New messages wait for the merges that bring older ones.
        case healAfterExpiredBacklog
        /// A publisher is busy when a partition heals during an adoption that its node has resumed after a restart.
        /// Rule: Messages that a promoted replica has not confirmed reach its returning primary after earlier ones.
        case healDuringResumedAdoption
        /// A session leaves a node whose disk is failing, and returns to it with new messages.
        /// Rule: The source of a migration does not mistake a stale copy at the destination for the session.
        case returnToFailingDisk
        /// A node without a replica loses power as soon as a client with a will is connected.
        /// Rule: A will is stored from CONNACK until its subscribers' nodes have it.
        case powerLossAfterConnAck
        /// An isolated node publishes a will, and loses power before it notices the partition.
        /// Rule: A will is stored from CONNACK until its subscribers' nodes have it.
        case willOnUnconfirmedLink
        /// An old replica publishes a will whose subscriber is only on the failed node's disk.
        /// Rule: A will reaches a session that its old replica lacked.
        case willFromOldReplica
        /// A replica node is killed while it adopts a session with a delayed will.
        /// Rule: A delayed will stays stored at the source until its session has migrated.
        case willDuringAdoption
        /// A promoted replica publishes a will without the route to its absent subscriber, and then its host is killed.
        /// Rule: A will that may have missed a session is stored until the host has it.
        case willOfInterruptedPromotion
        /// QoS 2 jobs are sent to a promoted replica that completes its failover behind a partition.
        /// Rule: Jobs reach a member that was adopted, but not yet replicated, when a partition began.
        case jobsForFinishedPromotion
        /// A node dies as soon as a returning worker has received its queued QoS 2 jobs.
        /// Rule: A QoS 2 job stays with a worker that received it just after reconnecting.
        case deathAfterResumption
        /// A node dies after it has given jobs to a session whose state it had sent to another node.
        /// Rule: A migrating session's messages for share groups survive the death of either node.
        case departingMember
        /// A device does not return after it was disconnected because of a false will.
        /// Rule: A client that outlives its will is disconnected once, without a second will.
        case willAfterFalseWill
        /// The copy of a session ends during a network partition, and the original continues.
        /// Rule: A session that continued behind a partition does not count as ended at its node's next start.
        case returnAfterEndedCopy
        /// A client discards its session while the session is still in a promoted replica.
        /// Rule: A session that was discarded in a promoted replica does not return with its primary.
        case cleanStartBeforeAdoption
        /// An adopted session is adopted again while its node is frozen.
        /// Rule: An adopted session wins the merge with a copy from its new replica.
        case twoProvisionalCopies
        /// A QoS 0 subscriber migrates to a node whose messages wait in the outbox.
        /// Rule: The subscriber receives them once and in order, even if its node's subscriptions change.
        case migrationDuringMergeWait
        /// A QoS 2 subscriber migrates away from a node whose messages wait in the outbox.
        /// Rule: The migration does not overtake them.
        case departureDuringMergeWait
        /// A subscriber migrates to a node that restarts twice before a QoS 2 message is retransmitted.
        /// Rule: A retransmission reaches a session that arrived between two restarts.
        case arrivalBetweenRestarts
        /// The adopted copy of a QoS 1 member's session gives away a QoS 2 job that the original still has.
        /// Rule: A QoS 1 member does not get a QoS 2 job that another member has received.
        case jobInBothCopies
        /// A node that was once wrongly declared dead dies before its QoS 2 message reaches a subscriber that has
        /// migrated away.
        /// Rule: A session from a node's first promoted replica does not count as having the messages of its second.
        case deathAfterFalsePromotion
        /// A restarted node receives jobs for its former member before it knows the other members.
        /// Rule: A restarted node keeps jobs until it knows their group's members, even without a disk.
        case jobsForEmptyNode
        /// A session migrates to a member whose sessions an isolated node has adopted, and which that node finds last.
        /// Rule: The outbox reaches a session that has migrated to a member that was wrongly taken for dead.
        case migrationToReleasedMember
        /// A node restarts without its sessions. They are in its promoted replica, which the publisher's node cannot
        /// reach.
        /// Rule: The outbox reaches a promoted replica that is discovered only after its primary has restarted.
        case restartBesideUnseenPromotion
        /// Without storage, the destination of a migration sends a QoS 2 message and dies before the source hears from
        /// it.
        /// Rule: After a rollback, the source avoids the destination's packet identifiers.
        case rollbackWithoutStorage
        /// A restarted node has discarded its sessions, and loses its partner for 40 minutes before the partner has
        /// adopted them.
        /// Rule: A node keeps the routes of its adopted sessions.
        case outageDuringAdoption
        /// A node joins and accepts messages after a member has failed, but before any node has declared the member
        /// dead.
        /// Rule: A new node has the routes of a member whose failure has not been detected yet.
        case joinBeforeDetection
        /// A node returns after its failover, reaches one peer before the other, and leaves again at once.
        case briefReturn
        /// A node starts while the subscription table of a promoted replica, whose primary has restarted, is delayed.
        /// Rule: A starting node first gets its peers' routes.
        case startBesidePromotion
        /// As `startBesidePromotion`, but the node learns of the promoted replica while it waits for stored routes.
        case promotionFoundAtStartup
        /// As `startBesidePromotion`, but the node finds the promoted replica's host only after it has accepted clients.
        /// Rule: A starting node stores messages for late promoted replicas.
        case promotionFoundAfterStartup
        /// As `startBesidePromotion`, but the table is delayed for longer than the node waits for it.
        /// Rule: A starting node stores messages for late promoted replicas.
        case promotionOutlastsStartup
    }
}
