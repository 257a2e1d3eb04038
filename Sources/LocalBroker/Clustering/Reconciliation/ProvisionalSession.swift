import NIOCore

/// Marks a session that was recovered from the replica of an unreachable node, and that no client has resumed since.
///
/// The original may still be in use behind a network partition. A provisional session therefore postpones its will and
/// its expiry (`docs/reference/failover.md#when-a-node-fails`), and its low epoch makes it yield in a merge to any copy
/// that is not provisional. If that copy is the original, or has the original's `SessionHome` with the same or a later
/// batch, the merge ignores the provisional session's subscriptions and the messages that came from the replica.
final class ProvisionalSession: Sendable {
    /// Lower than the epoch of any session that is not provisional.
    static let epoch: UInt64 = 2
    /// Lower than `epoch`, because a `ResidualQueue` lacks the will, the QoS 2 state and the older messages of its
    /// session.
    static let residualQueueEpoch: UInt64 = 1

    private static let failoverSecondsMin: UInt32 = 60
    /// The step by which an expired session is kept for longer while a member is absent.
    static let extensionTime: TimeAmount = .minutes(1)

    let original: SessionHome
    let willPostponedSeconds: UInt32
    let expiryPostponedSeconds: UInt32
    /// How many queued messages came from the replica, and the packet identifier of the last of them.
    let inherited: (count: UInt16, lastPacketID: UInt16)
    /// The session is the stored form of a `ResidualQueue`. Loading clears this flag, but does not change
    /// `sessionEpoch`.
    let isResidualQueue: Bool

    init(
        original: SessionHome,
        willPostponedSeconds: UInt32 = 0,
        expiryPostponedSeconds: UInt32 = 0,
        inherited: (count: UInt16, lastPacketID: UInt16) = (0, 0),
        isResidualQueue: Bool = false
    ) {
        self.original = original
        self.willPostponedSeconds = willPostponedSeconds
        self.expiryPostponedSeconds = expiryPostponedSeconds
        self.inherited = inherited
        self.isResidualQueue = isResidualQueue
    }

    /// The epoch of the provisional session. Only a `ResidualQueue` postpones its expiry without postponing a will, so
    /// that combination identifies a residual queue even after it has been loaded or migrated.
    var sessionEpoch: UInt64 {
        self.willPostponedSeconds == 0 && self.expiryPostponedSeconds > 0 ? Self.residualQueueEpoch : Self.epoch
    }

    /// How long a client may need to notice that its node has failed, and to connect to another one.
    static func failoverSeconds(keepAlive: UInt16, atMost limit: UInt32) -> UInt32 {
        keepAlive == 0 ? limit : min(max(UInt32(keepAlive) * 3 / 2, Self.failoverSecondsMin), limit)
    }

    func postponingWill(by seconds: UInt32) -> ProvisionalSession {
        ProvisionalSession(
            original: self.original,
            willPostponedSeconds: seconds,
            expiryPostponedSeconds: self.expiryPostponedSeconds,
            inherited: self.inherited
        )
    }

    /// Returns a copy that records the queue that was inherited from the replica.
    func inheriting(_ queue: SessionQueue) -> ProvisionalSession {
        ProvisionalSession(
            original: self.original,
            willPostponedSeconds: self.willPostponedSeconds,
            expiryPostponedSeconds: self.expiryPostponedSeconds,
            inherited: (UInt16(exactly: queue.entries.count + queue.tail.count) ?? 0, queue.lastPacketID)
        )
    }

    /// How many messages at the head of the queue came from the replica; 0 if the queue has dropped some since.
    func inheritedCount(in queue: SessionQueue) -> Int {
        let count: Int = Int(self.inherited.count)
        return count > 0 && count <= queue.entries.count
            && queue.entry(count - 1).packetID == self.inherited.lastPacketID
            ? count : 0
    }

    // MARK: Migration

    func encode(into buffer: inout ByteBuffer) {
        buffer.writeMultipleIntegers(self.original.node, self.original.number, self.original.batch)
        buffer.writeMultipleIntegers(self.willPostponedSeconds, self.expiryPostponedSeconds)
        buffer.writeMultipleIntegers(self.inherited.count, self.inherited.lastPacketID)
    }

    static func decode(_ buffer: inout ByteBuffer) -> ProvisionalSession? {
        buffer.readMultipleIntegers(as: (UInt64, UInt64, UInt64, UInt32, UInt32, UInt16, UInt16).self).map {
            node,
            number,
            batch,
            will,
            expiry,
            count,
            lastPacketID in
            ProvisionalSession(
                original: SessionHome(node: node, number: number, batch: batch),
                willPostponedSeconds: will,
                expiryPostponedSeconds: expiry,
                inherited: (count, lastPacketID)
            )
        }
    }
}

extension SessionState {
    /// Whether this copy is provisional, and `other` has better knowledge of the unfinished exchanges with the client.
    func yields(to other: SessionState) -> Bool {
        guard let own = self.provisional else { return false }
        return own.sessionEpoch < (other.provisional?.sessionEpoch ?? UInt64.max)
    }

    var willPostponedSeconds: UInt32 { self.provisional?.willPostponedSeconds ?? 0 }

    /// Whether the session continues to queue messages after it has expired, because its original may still be in use.
    /// No client can resume it during that time.
    var awaitsOriginal: Bool { self.expirySeconds > 0 && self.willPostponedSeconds > 0 }

    /// The minimum time for which a session is kept after its expiry if `awaitsOriginal` is true.
    /// `ProvisionalSessions.extendIfAwaited` can keep the session longer.
    fileprivate var retentionSeconds: UInt64 { self.awaitsOriginal ? 86_400 : 0 }

    /// How much longer than its expiry interval the session exists.
    var postponedEndSeconds: UInt64 { UInt64(self.provisional?.expiryPostponedSeconds ?? 0) + self.retentionSeconds }
}

extension Session {
    /// Whether the session has expired, and is kept only to be merged with its original.
    func hasExpired(at now: NIODeadline) -> Bool {
        self.state.retentionSeconds > 0 && self.timers.endDue <= now + .seconds(Int64(self.state.retentionSeconds))
    }
}

extension HeldSession {
    package var isProvisional: Bool {
        self.epoch == ProvisionalSession.epoch || self.epoch == ProvisionalSession.residualQueueEpoch
    }
}
