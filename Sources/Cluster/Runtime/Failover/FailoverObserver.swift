import DunlinClusterCore

/// Receives the failover events that session migration depends on.
///
/// Called on the link loop.
protocol FailoverObserver: AnyObject {
    /// A replica of `primary` has been promoted. It is a peer, or will be soon.
    func replicaPromoted(_ name: String, of primary: NodeID)

    /// A promoted replica is about to be detached because its primary is alive.
    func promotedReplicaDismissed(_ name: String)

    /// The promoted replica of `primary` has handed all its sessions to other nodes.
    func sessionsMigrated(from primary: NodeID)
}
