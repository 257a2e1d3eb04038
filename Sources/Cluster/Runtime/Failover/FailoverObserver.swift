import DunlinClusterCore

/// Receives the failover events that session migration depends on, and reports what it is doing.
///
/// Called on the link loop.
protocol FailoverObserver: AnyObject {
    var isMerging: Bool { get }

    /// An adoption can take minutes and, unlike a merge, cancels no will, so postponed wills do not wait for it.
    var isAdopting: Bool { get }

    /// Whether a backlog is still being forwarded to a migrated session.
    var isForwarding: Bool { get }

    /// A replica of `primary` has been promoted. It is a peer, or will be soon.
    func replicaPromoted(_ name: String, of primary: NodeID)

    /// A promoted replica is about to be detached because its primary is alive.
    func promotedReplicaDismissed(_ name: String)

    /// The promoted replica of `primary` has handed all its sessions to other nodes.
    func sessionsMigrated(from primary: NodeID)
}
