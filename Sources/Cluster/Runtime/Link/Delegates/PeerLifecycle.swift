import DunlinClusterCore
import NIOCore

/// Takes part in adding and removing peers, and decides what happens to the backlog of a peer that is gone.
///
/// Called on the link loop. Unlike a `LinkObserver`, an implementation may add and remove other peers during a call.
protocol PeerLifecycle: AnyObject {
    // MARK: Adding a peer

    /// A peer has been removed because a later process with the same name is about to be added.
    func peerRestarted(_ previous: LinkPeer)

    func willAddPeer(_ node: NodeID)

    /// Decides whether a new peer resumes from the state that was retained under its name.
    ///
    /// - Parameter wasUnreachable: whether the name belonged to a process that was gone but not proven dead.
    /// - Returns: false if the implementation has taken ownership of `retained`.
    func shouldResume(_ node: NodeID, from retained: AbsentPeer?, wasUnreachable: Bool) -> Bool

    /// Called before the link to the peer is opened.
    func didAddPeer(_ node: NodeID)

    /// The peer has accepted this node's link. No messages have been sent on it yet.
    func onLinkUp(_ name: String)

    /// The link has begun sending, and the observer has been notified of it.
    func linkAnnounced(_ name: String)

    /// A link to a member is up, or a member has opened a replication connection.
    func onConnected()

    /// The peer has sent the state of its outbox.
    func onReport(_ report: OutboxReport, from peer: LinkPeer)

    func onMembership(_ message: MembershipMessage, from peer: LinkPeer)

    // MARK: Removing a peer

    /// The links with a peer have been closed.
    ///
    /// - Returns: until when publishers wait for its backlog to be confirmed; nil if they do not wait.
    func onUnlinked(_ peer: LinkPeer) -> NIODeadline?

    /// How long the state of a removed peer is retained; nil for the configured time.
    func retentionTime(for name: String) -> TimeAmount?

    /// A peer has been removed because it failed or left.
    func peerRemoved(_ peer: LinkPeer, isDead: Bool, hasLeft: Bool)

    /// A peer has been removed because it did not refute its death in time.
    func onDeferredDeath()

    /// The state of a removed peer is no longer retained.
    func peerExpired(_ name: String, _ peer: AbsentPeer)

    /// Whether another peer has taken the place of this process.
    func isReplaced(_ node: NodeID) -> Bool

    /// Whether this node has an outbox, which stores the messages for absent peers' persistent sessions and counts
    /// those that it discards.
    var hasOutbox: Bool { get }

    /// Called once per heartbeat interval, after expired peers have been dropped.
    func onHeartbeat(now: NIODeadline)
}
