package import LocalBroker

/// Decides what a node does about the health of its data directory. A value without I/O or clock.
///
/// A node with a failing disk refuses replicas well before it exits, and exits only if it has an in-sync replica. If
/// both disks of a two-node cluster fail, neither node has such a replica, so both keep serving.
package struct DiskFaultPolicy: Sendable {
    package enum Action: Equatable, Sendable {
        case none
        case refuseReplicas(reason: String)
        case acceptReplicas
        /// Stop without draining, which would read from the disk, so that the replica is promoted.
        case stepAside(reason: String)
        /// Stop, because the database is repaired at startup.
        case repair(reason: String)
    }

    package static let interval: Duration = .milliseconds(500)
    /// How long storage must fail before replicas are refused. A single failed write, which is retried after a second,
    /// must not leave the other node of a pair without its replica.
    static let refusalDelay: Duration = .seconds(2)
    static let stepAsideDelay: Duration = .seconds(15)
    /// How many checks must follow the refusal before the node stops. Counting checks instead of time lets a process
    /// that was suspended recover first.
    private static let refusingChecksMin: Int = 8

    /// The number of checks since the node began to refuse replicas; nil while it accepts them.
    private var refusingChecks: Int?

    package init() {}

    /// Decides what to do about the storage's current health. Call it once per `interval`, from the start of a fault up
    /// to and including the first check that finds the storage `.working`.
    package mutating func onCheck(_ health: StorageHealth, hasInSyncReplica: Bool) -> Action {
        switch health {
        case .working: return self.refusingChecks.take() == nil ? .none : .acceptReplicas
        case .corrupt(let reason): return .repair(reason: reason)
        case .failing(let reason, let duration):
            guard let checks: Int = self.refusingChecks else {
                guard duration >= Self.refusalDelay else { return .none }
                self.refusingChecks = 0
                return .refuseReplicas(reason: reason)
            }
            self.refusingChecks = checks + 1
            let isDue: Bool = duration >= Self.stepAsideDelay && checks >= Self.refusingChecksMin
            return isDue && hasInSyncReplica ? .stepAside(reason: reason) : .none
        }
    }
}
