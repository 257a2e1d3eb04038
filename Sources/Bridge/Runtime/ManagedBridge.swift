import DunlinBridgeCore
import LocalBroker
import NIOCore

/// A configured bridge, which this node may or may not run.
///
/// Owned by `BridgeService`.
final class ManagedBridge {
    var plan: BridgePlan
    var placement: BridgePlacement
    var history: PeerActivityTracker = PeerActivityTracker()
    let counters: BridgeCounters = BridgeCounters()
    /// The current runner. It stays set until it has stopped, so that the next runner's state messages follow its own.
    var runner: BridgeRunner?
    /// Identifies the runner in its callbacks.
    var runnerNumber: Int = 0
    var hasStarted: Bool = false
    /// The runner is being replaced because the settings have changed. Peers must not take over meanwhile.
    var isRestarting: Bool = false
    var stopping: Task<Void, Never>?
    var probe: Task<Void, Never>?

    init(plan: BridgePlan, node: String) {
        self.plan = plan
        self.placement = BridgePlacement(node: node)
    }

    var name: String { self.plan.configuration.name }

    /// Whether this node has a connection whose will may go to the health topic.
    var mayHaveHealthWill: Bool {
        let configuration: BridgeConfiguration = self.plan.configuration
        return self.runner?.status.isConnected == true && configuration.healthTopic != nil
            && configuration.stateTopic == nil
    }

    func report(isEligible: Bool, session: BridgeSessionStatus?, now: NIODeadline) -> PlacementReport {
        let status: BridgeRunnerStatus? = self.runner?.status
        let failure: TimeAmount = now - (status?.networkFailingSince ?? now)
        var report: PlacementReport = PlacementReport()
        report.isEligible = isEligible
        report.isRunning = self.runner != nil || self.isRestarting
        report.hasStarted = self.hasStarted
        report.holdsSession = session != nil
        report.isAttached = self.hasStarted && session?.isConnected == true
        report.isConnected = status?.isConnected == true
        report.networkFailureSeconds = Int(failure.nanoseconds / 1_000_000_000)
        report.reachesRemote = self.placement.reachesRemote
        return report
    }
}

@available(*, unavailable)
extension ManagedBridge: Sendable {}
