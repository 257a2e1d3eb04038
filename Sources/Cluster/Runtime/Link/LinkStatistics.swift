package import DunlinClusterCore
package import NIOCore

/// The state of the links between this node and a peer.
package enum LinkState: Hashable, Sendable {
    /// Both sides have opened their link.
    case connected
    /// One link is down. Its initiator retries as long as the member is alive. The reason is that of the last failure.
    case connecting(reason: String?)
    /// There is no link, and this node does not try to make one.
    case unlinked(reason: String)
}

/// Counters and state of the links to one peer, since this node learned of the peer's boot epoch.
package struct LinkStatistics: Hashable, Sendable {
    package var peer = ""
    package var peerEpoch: UInt64 = 0
    package var state = LinkState.connecting(reason: nil)
    /// How long the outgoing link has been up or down.
    package var age = TimeAmount.zero
    /// The smoothed round-trip time of the outgoing link; nil if it is down or the system does not report it.
    package var roundTripMicroseconds: Int?
    /// If the two nodes cannot reach each other: the members that relay the outgoing and the incoming link, and why
    /// this node cannot reach the peer directly.
    package var via: String?
    package var incomingVia: String?
    package var directFailure: String?
    /// Whether the outgoing and the incoming link are open.
    package var isUp = false
    package var isIncomingUp = false
    /// Bytes sent on the outgoing link, before and after compression.
    package var bytesRaw: UInt64 = 0
    package var bytesSent: UInt64 = 0
    /// Bytes received on the incoming link, before and after decompression.
    package var bytesReceived: UInt64 = 0
    package var bytesReceivedRaw: UInt64 = 0
    package var messagesReceived: UInt64 = 0
    package var duplicatesDropped: UInt64 = 0
    package var connects: UInt64 = 0
    package var snapshotsSent: UInt64 = 0
    package var retainedSent: UInt64 = 0
    package var retainedReceived: UInt64 = 0
    package var sender = LinkSender.Counters()
    /// The messages that are currently queued or unacknowledged.
    package var queuedBytes = 0
    package var queuedMessages = 0
    package var isCongested = false
    /// The last change of this node's table that the peer has, and the state of this node's replica of the peer's
    /// table.
    package var tableAcknowledged: UInt64 = 0
    package var tableSequence: UInt64 = 0
    package var tableCount = 0
    package var tableDigest: UInt64 = 0
    /// Whether both links are open, and each node has caught up with the state that the other had when the links
    /// opened.
    package var isInSync = false
    /// How far the peer's wall clock is ahead of this node's, in milliseconds; nil if the peer has not sent it.
    package var wallLead: Int64?

    package init() {}
}

/// The traffic counters, with the names that operators see.
extension LinkStatistics {
    package var counters: [(name: String, count: UInt64)] {
        [
            ("connects", self.connects),
            ("bytes-sent", self.bytesSent),
            ("bytes-sent-raw", self.bytesRaw),
            ("bytes-received", self.bytesReceived),
            ("bytes-received-raw", self.bytesReceivedRaw),
            ("messages-sent", self.sender.sent),
            ("messages-resent", self.sender.resent),
            ("messages-acknowledged", self.sender.acknowledged),
            ("messages-received", self.messagesReceived),
            ("retained-sent", self.retainedSent),
            ("retained-received", self.retainedReceived),
            ("snapshots-sent", self.snapshotsSent),
            ("duplicates-dropped", self.duplicatesDropped),
        ]
    }

    /// Messages that the peer did not get.
    package var dropped: [(name: String, count: UInt64)] {
        [
            ("at-most-once", self.sender.droppedAtMostOnce),
            ("lost", self.sender.lost),
            ("oversized", self.sender.oversized),
        ]
    }
}
