/// Accompanies one message through `Delivery`: it says where the message comes from, and collects what the deliveries
/// require of the publisher.
///
/// It holds no references, so passing it costs no reference counting.
struct PublishContext {
    /// Who may receive a message.
    enum Scope {
        /// Clients of this node and peers.
        case everyone
        /// Clients of this node. The message came from a peer and must not cross another link.
        case clients
        /// Clients of this node. This scope is for `$SYS` topics, whose values are already in the retained store.
        case status
    }

    var scope: Scope = .everyone
    /// A connection of this shard has just read the message.
    var isFromClient: Bool = false
    /// The publisher's connection on this shard, as in `FanOut.Origin`.
    var connection: UInt64 = 0
    /// The node where the message was published.
    var node: PeerSlot = MigrationCutover.ownOrigin
    /// The publisher's node was unreachable during a migration, so some sessions refuse its messages for now
    /// (`LaggingPeers`).
    var isFromLaggingPeer: Bool = false
    /// The routes in `Delivery.omitted` do not get the message.
    var hasOmissions: Bool = false
    /// The message's number in the fan-out queue; 0 if it did not wait there.
    var fanOut: UInt64 = 0
    /// The publisher's session. Its subscriptions with No Local do not match. [MQTT-3.8.3-3]
    var publisher: ObjectIdentifier?
    /// The hash of the publisher's client ID, if share groups choose their members by it.
    var clientKey: UInt32?

    /// The shards whose `CrossShardBuffer` has receivers of the message, but not yet the message itself; one bit for
    /// each.
    var touchedShards: UInt64 = 0
    /// What the acknowledgement must wait for.
    var awaits = AckRequirements()
    /// Why the publisher should be slowed down.
    var stall: StallReason?
}
