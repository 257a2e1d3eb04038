import DunlinClusterCore
import LocalBroker
import NIOCore

/// Hears from the links what sessions that move depend on: who is a member, which links are open, how much of a peer's
/// table the broker has, and control messages. Everything is called on the link loop.
protocol LinkObserver: AnyObject {
    /// Messages are collected for the peer from now on.
    func attached(peer: String, slot: PeerSlot)

    /// The peer is gone, for good or for a while.
    func detached(peer: String)

    /// A node has become a member, with this boot epoch.
    func memberKnown(_ peer: String, epoch: UInt64)

    /// A member is dead, has left, or was gone for so long that nothing is kept for it any more. Nothing more will come
    /// from it.
    func memberLost(_ peer: String)

    /// The link to a peer is open or broken. A broken one is tried again as long as the peer is attached.
    func linkChanged(peer: String, isUp: Bool)

    /// The broker has the peer's subscriptions up to this change of the peer's table.
    func tableAdvanced(peer: String, to sequence: UInt64)

    /// A control message has come, in order with the peer's messages and the changes of its table.
    func onControl(_ body: ByteBuffer, from peer: String) throws(LinkError)
}
