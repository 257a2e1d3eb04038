import LocalBroker
import Testing

@testable import Cluster

@Suite("Stopping a node whose disk is failing")
struct DiskFaultPolicyTests {
    /// The actions by check number, for a disk that has already been failing for `start` at the first check.
    private func actions(checks: Int, start: Duration = .zero, hasReplica: Bool) -> [Int: DiskFaultPolicy.Action] {
        var policy = DiskFaultPolicy()
        var actions: [Int: DiskFaultPolicy.Action] = [:]
        for check in 0..<checks {
            let health = StorageHealth.failing(reason: "error", duration: start + DiskFaultPolicy.interval * check)
            let action = policy.onCheck(health, hasInSyncReplica: hasReplica)
            if action != .none { actions[check] = action }
        }
        return actions
    }

    @Test("a node with a failing disk refuses to host replicas after 2 s, and stops after 15 s to cause a failover")
    func yieldsToReplica() {
        #expect(
            self.actions(checks: 31, hasReplica: true)
                == [4: .refuseReplicas(reason: "error"), 30: .stepAside(reason: "error")]
        )
    }

    @Test("a node with a failing disk refuses to host replicas, but keeps running if no peer has its data in sync")
    func stays() {
        #expect(self.actions(checks: 1_000, hasReplica: false) == [4: .refuseReplicas(reason: "error")])
    }

    @Test("a node that notices a disk failure ten minutes late refuses to host replicas for a while before it stops")
    func suspended() {
        #expect(
            self.actions(checks: 10, start: .seconds(600), hasReplica: true)
                == [0: .refuseReplicas(reason: "error"), 9: .stepAside(reason: "error")]
        )
    }

    @Test("a node hosts replicas again once its disk recovers, and repairs corrupt storage even without a replica node")
    func recovery() {
        var policy = DiskFaultPolicy()
        _ = policy.onCheck(.failing(reason: "error", duration: .seconds(5)), hasInSyncReplica: true)
        #expect(policy.onCheck(.working, hasInSyncReplica: true) == .acceptReplicas)
        #expect(policy.onCheck(.working, hasInSyncReplica: true) == .none)
        #expect(policy.onCheck(.corrupt(reason: "row"), hasInSyncReplica: false) == .repair(reason: "row"))
    }
}
