package import DunlinBridgeCore

/// The other members of the cluster, as far as bridges need to know them.
package protocol BridgeCluster: Sendable {
    /// Asks for the result of `BridgeService.reports` at every live peer. Returns within a bounded time.
    func poll() async -> (responses: [PlacementPeers.Response], absences: PeerActivityTracker.AbsentPeers)

    /// Calls `onChange` at once and after each membership change, until the task is cancelled.
    func observeMembership(_ onChange: @Sendable () -> Void) async
}
