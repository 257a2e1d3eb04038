package import DunlinClusterCore
package import NIOCore

/// How the links of a node behave. The defaults are for nodes on one LAN.
package struct LinkConfiguration: Sendable {
    /// This node's name, at most 255 bytes, and its boot epoch, which is higher at every start.
    package var name: String
    package var epoch: UInt64
    /// The zstd level of outgoing links; `nil` for no compression. Incoming links use what their opener chose.
    package var compressionLevel: Int32? = 1
    /// The longest frame accepted from a peer, and so about the longest message that can cross a link.
    package var frameBytesMax = 16 << 20
    package var sender = LinkSender.Limits()
    package var offload: OffloadLimits = OffloadLimits()
    package var flushMessages = 16
    package var flushDelay = TimeAmount.milliseconds(1)
    package var heartbeatInterval = TimeAmount.seconds(1)
    /// After so long a silence a link is closed and opened anew. Whether the member is alive is for Gossip to say.
    package var silenceMax = TimeAmount.milliseconds(2_500)
    /// How long a member that is declared dead while its link is lively has to refute that.
    package var refutationMax = TimeAmount.milliseconds(500)
    /// How long a member that is alive but out of reach may hold back publishers of QoS 1 and 2 once its queue is full.
    /// After that the queue is dropped and counted.
    package var stallMax = TimeAmount.seconds(30)
    /// How long an opener may take to prove itself and say hello, and a called node to answer.
    package var helloTimeout = TimeAmount.seconds(5)
    /// Short, as the next attempt soon follows: the network may be back a moment later.
    package var connectTimeout = TimeAmount.milliseconds(1_500)
    /// `relayDelay`: how long an attempt to connect may take before other members are asked to carry the link.
    /// `doubtMax`: how long they may take to say whether a peer that seems dead is.
    package var relayDelay = TimeAmount.milliseconds(500)
    package var doubtMax = TimeAmount.milliseconds(150)
    /// When there is a direct connection again: how long to wait for messages that are still on their way through the
    /// relay.
    package var changeOverMax = TimeAmount.seconds(1)
    /// How many links this node carries for members that cannot reach each other.
    package var tunnelsMax = 128
    /// How long to keep a gone member's table, and the messages it has not acknowledged, in case it was only out of
    /// reach.
    package var goneGrace = TimeAmount.minutes(10)
    /// How long a stopping node waits for its peers to acknowledge what it has sent.
    package var stopTimeout = TimeAmount.seconds(1)
    /// What protects the links when the node starts. With `.none`, no peer at a public address is talked to.
    package var credentials = LinkCredentials.none
    /// Shared by a node and its promoted replicas; nil to connect them through the transport.
    var localLinks: LocalLinks?
    /// How many connections may be open before their openers are known to be members, in all and from one address.
    package var strangersMax = 64
    package var strangersOfAddressMax = 16

    package init(name: String, epoch: UInt64) {
        self.name = name
        self.epoch = epoch
    }
}
