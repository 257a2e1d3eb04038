package import NIOCore

/// Numbers a peer among the subscribers of this node.
package typealias PeerSlot = UInt32

/// Collects the messages for one peer. Owned by the link loop, which is shard 0's event loop.
///
/// To routing a peer is one more subscriber. The messages of a tick are handed to the link together, encoded as the
/// link sends them.
///
/// Fields used for every message are exempt from the exclusivity check, as those of `Shard` are: only the record encoder
/// runs while one of them is being changed.
package final class PeerOutlet {
    /// Changes if another node takes the peer's place.
    package var name: String
    package let slot: PeerSlot
    /// Records, each preceded by its length as a variable byte integer.
    @exclusivity(unchecked) package var pending = ByteBuffer()
    @exclusivity(unchecked) package var pendingCount = 0
    /// Called at the end of a tick in which messages were added. May `take` them or leave them for later.
    package var onPending: (() -> Void)?
    /// The peer is gone and may come back. Only QoS 1 and 2 messages for its persistent sessions are collected, and no
    /// publisher waits until it has them.
    @exclusivity(unchecked) package internal(set) var isAway = false
    /// The peer is away, and other nodes have adopted its sessions. No acknowledgement depends on it.
    package var isRedundant: Bool = false
    /// Nil if unconfirmed messages are kept only in memory.
    package var backing: (any OutletBacking)?
    /// New QoS 1 and 2 messages go to `backing` instead of `pending`, behind those that only it has.
    @exclusivity(unchecked) package var isDiverted: Bool = false
    /// Until then publishers wait though the peer is away, as another node is about to take its place.
    package var awaitedUntil: NIODeadline?
    /// How many QoS 1 and 2 messages were collected, and how many of them, counted from the first, the peer has or will
    /// never get.
    @exclusivity(unchecked) package var appended: UInt64 = 0
    var finished: UInt64 = 0
    /// Publishers stopped waiting for the messages up to this position because the peer took too long.
    var timedOutThrough: UInt64 = 0
    /// Waits for the peer, each until `finished` has reached its position.
    var waits: CircularBuffer<PeerWait.Entry> = CircularBuffer()
    /// The number of stall checks that the peer has failed since it last confirmed a message.
    var failedStallChecks: Int = 0
    /// `finished` comes from the peer's confirmation, and the peer has not been away since.
    var hasConfirmed: Bool = false
    /// Used only with a `backing`, which makes it safe not to wait.
    var responsiveness = PeerResponsiveness()
    /// The last publish that reached this peer: it gets one copy, however many of its filters match.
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

    /// Whether it gets retained messages without subscribing. Otherwise the comparison of retained stores repairs its own.
    var takesAllRetained: Bool { !self.isAway && !self.isBypassed }

    /// Starts counting again for another link, which holds this many messages. Publishers stop waiting.
    package func renumber(unconfirmed: UInt64) {
        self.releaseAll()
        self.appended = unconfirmed
        self.finished = 0
        self.timedOutThrough = 0
    }

    /// Takes all that was collected.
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
