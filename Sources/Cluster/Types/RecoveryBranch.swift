import Synchronization

/// The recovery branches that only rare sequences of faults reach. The full test suite fails if its simulations miss
/// one.
package enum RecoveryBranch: CaseIterable, Sendable {
    case claimRestartsAfterRollback
    case claimMissedAdoption
    case claimCrossesMerge
    case migrationRolledBack
    case claimReturnsToPrimary
    case claimAwaitsNextReplica
    case destinationReturnsDuringMigration
    case migrationSurvivesDestination
    case sourceFailsWithBacklog
    case forwardedBacklogTimesOut
    case backlogFollowsSecondMigration
    case orphanedBacklogRedirected
    case backlogArrivesBeforeConnAck
    case markerPrecedesLink
    case outdatedPromotionDismissed
    case secondPromotionStandsBy
    case promotionReplaced
    case promotionMissedInPartition
    case primaryRestartsBeforePromotionIsKnown
    case oldReplicaLeavesBacklog
    case primaryInheritsReplicaRoutes
    case missedFailoverRedirected
    case interruptedFailoverRedirected
    case possibleFailoverRedirected
    case jobsOfDepartedMemberReassigned
    case jobsOfRestartedMemberReassigned
    case replicaNewerThanPrimary
    case promotionRetried
    case promotedReplicaSalvaged
    case supersededReplicaDeleted
    case jobWithoutMemberKept
    case outboxReachesItsOwnMember
    case originalQueueReplacesCopy
    case copyOfEndedSessionDiscarded
    case packetIdentifierCarriedOver
    case retainedValueRecoveredFromQueue
    case retainedValueFollowsMigration
    case retainedValueOutranksWill
    case unstoredReceiptsStayBehind
    case willWaitsForRoutes
    case willsRedirected

    private static let counts = Mutex<[RecoveryBranch: Int]>([:])

    /// How often this process has reached the branch.
    package var count: Int { Self.counts.withLock { $0[self, default: 0] } }

    /// Records that the branch was reached. Only builds with assertions, such as those of the tests, count the calls.
    package func mark() {
        assert(self.increment())
    }

    private func increment() -> Bool {
        Self.counts.withLock { $0[self, default: 0] += 1 }
        return true
    }
}
