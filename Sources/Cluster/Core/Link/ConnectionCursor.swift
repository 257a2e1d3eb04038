/// Tracks how much of the log of client connections one link has sent, and decides when to relay other nodes' entries.
///
/// If every node relayed every entry, the cost of a connection would grow with the square of the cluster size. Large
/// clusters therefore defer relaying, so that the peer has time to report that it already has the entry from the node
/// that created it. Pending entries are always sent before a frame that can carry messages or sessions.
package struct ConnectionCursor: Sendable {
    /// The frame that is about to be sent.
    package enum Occasion: Sendable {
        /// Messages, retained messages, or control messages other than batches of claims and their responses.
        case messages
        case heartbeat
        case other
    }

    /// The fewest peers for which relaying is deferred. With fewer peers, all entries are relayed at once.
    package static let deferringPeersMin: Int = 5
    /// The number of heartbeats for which relaying is deferred: one for the source to announce an entry, one for the
    /// peer to report that it has the entry, and one in reserve.
    private static let deferredHeartbeats: Int = 3

    /// The serial up to which direct entries have been sent.
    package var direct: UInt64
    /// The serial up to which all entries have been sent, including relayed ones.
    package var relayed: UInt64
    /// The values of `direct` at the last heartbeats, oldest first.
    private var marks: [UInt64] = []
    private var peers: Int?

    package init(serial: UInt64) {
        self.direct = serial
        self.relayed = serial
    }

    /// The serial up to which entries must be relayed now. Call it after sending the direct entries.
    package mutating func relayEnd(before occasion: Occasion, peers: Int) -> UInt64 {
        // Relay at once if the link is new or the number of peers has changed. A newly linked peer may have restarted
        // with stale wills, and a node that is gone no longer announces its own entries.
        let hasChanged: Bool = exchange(&self.peers, with: peers) != peers
        if hasChanged || occasion == .messages || peers < Self.deferringPeersMin { return self.direct }
        guard occasion == .heartbeat else { return self.relayed }
        self.marks.append(self.direct)
        return self.marks.count > Self.deferredHeartbeats ? max(self.relayed, self.marks.removeFirst()) : self.relayed
    }
}
