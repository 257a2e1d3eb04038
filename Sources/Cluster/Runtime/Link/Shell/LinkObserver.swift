import DunlinClusterCore
import LocalBroker
import NIOCore

/// Receives the link events that session migration depends on: membership, the state of links, the progress of peers'
/// tables, and control messages. Everything is called on the link loop.
protocol LinkObserver: AnyObject {
    /// Messages are collected for the peer from now on.
    func attached(peer: String, slot: PeerSlot)

    /// The peer is gone, permanently or for a while.
    func detached(peer: String)

    /// A node has become a member, with this boot epoch.
    func memberKnown(_ peer: String, epoch: UInt64)

    /// A member is dead, has left, or has been absent for so long that its state is discarded. No more messages will
    /// come from it.
    func memberLost(_ peer: String)

    /// The link to a peer is open or broken. A broken one is tried again as long as the peer is attached.
    func linkChanged(peer: String, isUp: Bool)

    /// The broker has the peer's subscriptions up to this change of the peer's table.
    func tableAdvanced(peer: String, to sequence: UInt64)

    /// A control message has arrived, in order with the peer's messages and table changes.
    func onControl(_ body: ByteBuffer, from peer: String) throws(LinkError)
}
