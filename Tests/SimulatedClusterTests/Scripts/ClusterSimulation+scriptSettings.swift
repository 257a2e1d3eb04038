/// The cluster that each script needs, and the checks that apply to it.
extension ClusterSimulation.Script {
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
            .briefReturn, .willDuringAdoption, .willOfInterruptedPromotion:
            true
        case .receiptOnFailingDisk, .willDuringStartup, .promotionOnFailingDisk, .jobsAfterMissedDeparture,
            .jobsAfterMissedFailover, .jobsForUnreachableMember, .retainedValueOnlyInQueue, .rivalPromotions,
            .restartDuringPromotion, .healAfterExpiredBacklog, .returnToFailingDisk, .jobsAfterUnwitnessedDeparture,
            .healDuringResumedAdoption:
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
        case .frozenUnrelatedNode, .presumedWills, .lateRefutation, .retainedConflict: true
        case .willsAfterRestart, .willsAfterUnreplicatedRestart: true
        default: false
        }
    }

    /// The fault profile whose rules apply to the script.
    var profile: ClusterSimulation.FaultProfile {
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
            .briefReturn, .willDuringAdoption, .willOfInterruptedPromotion:
            .all
        case .receiptOnFailingDisk, .willDuringStartup, .promotionOnFailingDisk, .jobsAfterMissedDeparture,
            .jobsAfterMissedFailover, .jobsForUnreachableMember, .retainedValueOnlyInQueue, .rivalPromotions,
            .restartDuringPromotion, .healAfterExpiredBacklog, .returnToFailingDisk, .jobsAfterUnwitnessedDeparture,
            .healDuringResumedAdoption:
            .all
        case .replacedWorkers, .deathDuringJobTransfer, .jobsForEmptyNode, .rollbackWithoutStorage: .crashes
        case .presumedWills, .lateRefutation, .retainedConflict: .partitions
        case .deathDuringDeferral, .deathAfterLazyWrite: .crashes
        case .healthyPair, .subscriptionOnLossyLink, .slowSubscriber, .reconnectStorm, .willBehindReplay: .links
        }
    }
}
