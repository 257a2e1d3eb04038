import Logging
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

@Suite("Relations between the cluster's default timeouts")
struct TimeoutRelationTests {
    private let migration: MigrationCore.Settings = MigrationCore.Settings()
    private let replica: ReplicaSender.Limits = ReplicaSender.Limits()
    private let cluster: ClusterConfiguration = ClusterConfiguration(
        name: "a",
        bootEpoch: 1,
        logger: Logger(label: "a")
    )

    @Test("a promoted replica publishes its wills and responds to a claim before the claim stops waiting for it")
    func promotion() {
        #expect(PromotedReplica.syncTimeMax <= PromotedReplica.syncTimeMaxForWills)
        #expect(
            PromotedReplica.syncTimeMaxForWills + WillBarrierCore.roundTimeMax < self.migration.promotedReplicaTimeout
        )
    }

    @Test("each step of a migration times out before the step that waits for it")
    func migrationSteps() {
        #expect(WillFlush.timeout * 2 <= self.migration.responseTimeout)
        #expect(HeldMarkers.timeMax * 2 <= self.migration.markerTimeout)
        #expect(self.migration.markerTimeout < self.migration.partTimeout)
        #expect(self.migration.holderTimeout == self.cluster.failureDetectionTimeout)
    }

    @Test("a destination whose disk fails stops before the source takes the session back")
    func failingDisk() {
        #expect(DiskFaultPolicy.refusalDelay < DiskFaultPolicy.stepAsideDelay)
        #expect(TimeAmount(DiskFaultPolicy.stepAsideDelay) < self.migration.confirmationTimeout)
    }

    @Test("a primary gives up on a replica node before publishers or a stopping node give up on the primary")
    func replication() {
        #expect(self.replica.idleMax < self.replica.responseTimeout)
        #expect(self.replica.responseTimeout < ClusterService.replicationTimeMax)
        #expect(self.replica.responseTimeout < self.replica.lagMax)
        #expect(self.replica.lagMax < BrokerConfiguration().peerWaitMax)
    }

    @Test("a link survives a missed heartbeat, and the pause between two attempts does not end a series of refusals")
    func links() {
        #expect(self.cluster.links.heartbeatInterval * 2 < self.cluster.links.idleMax)
        #expect(LinkConnector.backoffMax < RefusalHistory.pauseMax)
    }

    @Test("adopting a failed node's sessions leaves a draining node time to hand them over")
    func drain() {
        #expect(NodeLifecycle.adoptionTimeout < NodeLifecycle.handoverTimeout)
    }

    @Test("messages stop waiting for merges before the cluster can count as healthy")
    func merges() {
        #expect(MergeWait.timeMax < FailoverCore.recoveryTime)
    }
}
