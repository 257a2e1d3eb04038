/// What a node tells its peers about its part in one bridge.
///
/// Nodes of different releases exchange it as JSON, so fields that are added must be optional.
package struct PlacementReport: Codable, Hashable, Sendable {
    /// The node may run the bridge and is not stopping.
    package var isEligible: Bool = false
    /// The node runs the bridge, or is starting or stopping it.
    package var isRunning: Bool = false
    /// The bridge has finished starting, which includes its local subscriptions.
    package var hasStarted: Bool = false
    /// The node stores the local session.
    package var holdsSession: Bool = false
    /// The bridge is connected to the local session at this node.
    package var isAttached: Bool = false
    /// The bridge is connected to the remote broker.
    package var isConnected: Bool = false
    /// For how many seconds every attempt to reach the remote broker has failed with a network error.
    package var networkFailureSeconds: Int = 0
    /// The node's probe has reached the remote broker, and the node is about to take over the bridge.
    package var reachesRemote: Bool = false

    /// Creates the report of a node that does not have the bridge.
    package init() {}
}
