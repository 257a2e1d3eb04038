package import DunlinClusterCore
package import NIOCore

/// How the links of a node behave. The defaults are for nodes on one LAN.
package struct LinkConfiguration: Sendable {
    /// This node's name, at most 255 bytes, and its boot epoch, which is higher at every start.
    package var name: String
    package var epoch: UInt64
    /// The zstd level of outgoing links; `nil` for no compression. Incoming links use what their initiator chose.
    package var compressionLevel: Int32? = 1
    /// The longest frame accepted from a peer, and so about the longest message that can cross a link.
    package var frameBytesMax = 16 << 20
    package var sender = LinkSender.Limits()
    package var offload: OffloadLimits = OffloadLimits()
    package var flushMessages = 16
    package var flushDelay = TimeAmount.milliseconds(1)
    package var heartbeatInterval = TimeAmount.seconds(1)
    /// A link that receives nothing for this long is closed and reopened. Gossip decides whether the member is alive.
    package var idleMax = TimeAmount.milliseconds(2_500)
    /// How long a member gets to refute being declared dead while its link is still responsive.
    package var refutationMax = TimeAmount.milliseconds(500)
    /// How long a member that is alive but unreachable may apply backpressure to QoS 1 and 2 publishers once its queue
    /// is full. Afterwards the outbox takes the messages or, without one, the queue is dropped and counted.
    package var stallMax = TimeAmount.seconds(30)
    /// How long an initiator may take to authenticate and send its hello, and an acceptor to respond.
    package var helloTimeout = TimeAmount.seconds(5)
    /// The timeout of a connection attempt. It is short, because the network may recover at any moment and the next
    /// attempt follows soon.
    package var connectTimeout = TimeAmount.milliseconds(1_500)
    /// `relayDelay` is how long a connection attempt may take before other members are asked to relay the link.
    /// `deathCheckMax` is how long they may take to reach a peer that appears to be dead.
    package var relayDelay = TimeAmount.milliseconds(500)
    package var deathCheckMax = TimeAmount.milliseconds(150)
    /// How long to wait for the messages in flight through a relay, once a direct connection is available again.
    package var changeOverMax = TimeAmount.seconds(1)
    /// How many links this node relays for members that cannot reach each other.
    package var tunnelsMax = 128
    /// How long to keep an absent member's table and unacknowledged messages, in case it was only unreachable.
    package var absenceGrace = TimeAmount.minutes(10)
    /// How long a stopping node waits for its peers to acknowledge what it has sent.
    package var stopTimeout = TimeAmount.seconds(1)
    /// The credentials at startup. With `.none`, links to and from public addresses are refused.
    package var credentials = LinkCredentials.none
    /// Shared by a node and its promoted replicas; nil to connect them through the transport.
    var localLinks: LocalLinks?
    /// How many unauthenticated connections may be open, in total and from one address.
    package var handshakesMax = 64
    package var handshakesPerAddressMax = 16

    package init(name: String, epoch: UInt64) {
        self.name = name
        self.epoch = epoch
    }
}
