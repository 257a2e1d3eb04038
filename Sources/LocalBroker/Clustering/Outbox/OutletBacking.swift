package import NIOCore

/// Stores the QoS 1 and 2 messages of a `PeerOutlet` when its peer does not confirm them. Called on the link loop.
package protocol OutletBacking: AnyObject {
    /// Reports that the link has taken these records. The last one is at the position `PeerOutlet.appended`.
    func onTaken(_ records: ByteBuffer)

    /// The peer has the messages up to this position.
    func onConfirmed(through position: UInt64)

    /// Adds all unconfirmed messages to the link shard's next write.
    func storeUnconfirmed()

    /// Adds records that bypass the link to the link shard's next write.
    func storeDiverted(_ records: ByteBuffer)

    /// Makes the outbox accept new messages in place of the link, until the link has caught up.
    func divert()

    /// These records have been taken from the link for other members of their share groups.
    func exclude(shares: ByteBuffer)
}
