package import DunlinBridgeCore
package import LocalBroker

/// The state of one bridge on this node.
package struct BridgeSnapshot: Sendable {
    package var name: String
    /// Nil if the session is orphaned.
    package var plan: BridgePlan?
    package var counters: BridgeCounters?
    /// Nil unless this node runs the bridge.
    package var runner: BridgeRunnerStatus?
    /// Nil unless this node stores the session.
    package var session: BridgeSessionStatus?
    /// The dead letters that this node stores.
    package var deadLetters: Int
}
