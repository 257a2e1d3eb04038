package import NIOCore

/// The index of a peer among the subscribers of this node.
package typealias PeerSlot = UInt32

/// Collects the messages for one peer. Owned by the link loop, which is shard 0's event loop.
///
/// Routing treats a peer as one more subscriber. The messages of a tick are passed to the link together, already in its
/// wire format.
///
/// Fields used for every message are exempt from the exclusivity check, as those of `Shard` are: only the record
/// encoder runs while one of them is being changed.
package final class PeerOutlet {
    /// The peer's name. It changes if another node takes the peer's place.
    package var name: String
    package let slot: PeerSlot
    /// Records, each preceded by its length as a variable byte integer.
    @exclusivity(unchecked) package var pending = ByteBuffer()
    @exclusivity(unchecked) package var pendingCount = 0
    /// Called at the end of a tick in which messages were added. May `take` them or leave them for later.
    package var onPending: (() -> Void)?
    /// The peer is absent and may return. Only QoS 1 and 2 messages for its persistent sessions are collected, and no
    /// publisher waits for its confirmation.
    @exclusivity(unchecked) package internal(set) var isAbsent = false
    /// The peer is absent, and other nodes have adopted its sessions. No acknowledgement depends on it.
    package var isRedundant: Bool = false
    /// The peer's stored outbox; nil if unconfirmed messages are kept only in memory.
    package var backing: (any OutletBacking)?
    /// New QoS 1 and 2 messages go to `backing` instead of `pending`, after the messages that are only stored there.
    @exclusivity(unchecked) package var isDiverted: Bool = false
    /// Until this time publishers wait although the peer is absent, because a promoted replica is about to replace it.
    package var awaitedUntil: NIODeadline?
    /// `appended` counts the QoS 1 and 2 messages that were collected for the peer, and so gives each a position. The
    /// peer has confirmed, or will never get, all messages up to position `finished`.
    @exclusivity(unchecked) package var appended: UInt64 = 0
    var finished: UInt64 = 0
    /// Publishers stopped waiting for the messages up to this position because the peer took too long.
    var timedOutThrough: UInt64 = 0
    /// The waits for this peer, oldest first. Each ends when `finished` reaches its position.
    var waits: CircularBuffer<PeerWait.Entry> = CircularBuffer()
    /// The number of stall checks that the peer has failed since it last confirmed a message.
    var failedStallChecks: Int = 0
    /// `finished` comes from the peer's confirmation, and the peer has not been absent since.
    var hasConfirmed: Bool = false
    /// Tracks how quickly the peer confirms messages. Used only with a `backing`, because only then can publishers
    /// safely stop waiting for the peer.
    var responsiveness = PeerResponsiveness()
    /// The serial number of the last message that was added. A peer gets one copy, however many of its filters match.
    var lastPublish: UInt64 = 0
    var isDirty = false

    init(name: String, slot: PeerSlot) {
        self.name = name
        self.slot = slot
    }

    /// Messages that were acknowledged to their publishers after a timeout, and that the peer has still not confirmed.
    package var overdueCount: UInt64 { self.timedOutThrough - min(self.timedOutThrough, self.finished) }

    /// The peer has stopped confirming messages, and the outbox takes them in place of its full link.
    package var isBypassed: Bool { self.isDiverted && self.responsiveness.isOverdue }

    /// Whether the peer gets retained messages without subscribing. Otherwise it catches up when the retained stores
    /// are synchronized.
    var takesAllRetained: Bool { !self.isAbsent && !self.isBypassed }

    /// Restarts the positions for a new link, which already holds `unconfirmed` messages. Publishers stop waiting.
    package func renumber(unconfirmed: UInt64) {
        self.releaseAll()
        self.appended = unconfirmed
        self.finished = 0
        self.timedOutThrough = 0
    }

    /// Removes and returns the collected records.
    package func take() -> (records: ByteBuffer, count: Int) {
        defer {
            self.pending = ByteBuffer()
            self.pendingCount = 0
        }
        self.backing?.onTaken(self.pending)
        return (self.pending, self.pendingCount)
    }
}

@available(*, unavailable)
extension PeerOutlet: Sendable {}
