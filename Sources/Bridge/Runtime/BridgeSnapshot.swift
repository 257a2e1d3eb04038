package import DunlinBridgeCore
package import LocalBroker

/// The state of one bridge on this node.
package struct BridgeSnapshot: Sendable {
    package var name: String
    /// The bridge's settings; nil if the session is orphaned because its bridge is no longer configured.
    package var plan: BridgePlan?
    package var counters: BridgeCounters?
    /// The state of the remote connection; nil unless this node runs the bridge.
    package var runner: BridgeRunnerStatus?
    /// The state of the bridge's local session; nil unless this node stores that session.
    package var session: BridgeSessionStatus?
    /// The number of the bridge's dead letters that this node stores.
    package var deadLetters: Int
}
