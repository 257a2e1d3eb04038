package import NIOCore

/// A session that is migrating to this node. It already has its routes, and queues the messages that it accepts while
/// its state is in transit. `MigrationCore` describes the migration as a whole.
///
/// Owned by the link loop.
package final class ArrivingSession {
    private let shard: Shard
    let session: Session
    private let cutover: MigrationCutover
    private var image = ByteBuffer()
    /// How many of the waiting messages came from the source. They precede those that were routed here directly.
    private var migratedCount = 0
    /// The session's state has arrived from the source and has been decoded.
    package private(set) var isComplete = false

    init(_ session: Session, _ cutover: MigrationCutover, shard: Shard) {
        self.shard = shard
        self.session = session
        self.cutover = cutover
    }

    /// Records the marker of a peer, or of this node (nil). The session accepts that node's messages from now on.
    package func onMarker(from origin: PeerSlot?) {
        self.cutover.onMarker(from: origin ?? MigrationCutover.ownOrigin, lastFanOut: self.shard.delivery.lastFanOut)
        self.cutover.connectionSerial = self.shard.shared.wills.serial
    }

    /// Forgets the slot's marker, because another node has taken over the peer slot and has not sent its own yet.
    package func forgetMarker(from origin: PeerSlot) {
        self.cutover.forgetMarker(from: origin)
    }

    /// Adds a part of the encoded session.
    ///
    /// - Returns: false if the parts so far exceed the size that any session can have.
    package func add(_ part: ByteBuffer) -> Bool {
        self.image.writeImmutableBuffer(part)
        let extra: Int = BridgeQueue(self.session, shard: self.shard)?.extraImageBytes ?? 0
        return self.image.readableBytes <= SessionImage.bytesMax(self.shard.configuration) + extra
    }

    /// Decodes the session once all parts have arrived.
    ///
    /// - Parameter shift: how far this node's clock for message expiry is ahead of the source's.
    /// - Returns: false if the encoded session is malformed.
    package func complete(shift: Int64 = 0) -> Bool {
        let early = self.session.state
        let isPaged: Bool = self.image.readableBytesView.first == SessionImage.afterPages
        if isPaged { self.image.moveReaderIndex(forwardBy: 1) }
        guard
            let state = SessionImage.decode(
                self.image,
                subscribed: early,
                nowMilliseconds: self.shard.nowMilliseconds,
                shift: shift
            )
        else { return false }
        self.image = ByteBuffer()
        self.isComplete = true
        self.session.state = state
        BridgeQueue(self.session, shard: self.shard)?.missedRetained.onArrived(state)
        if early.queue.waitingCount > 0 { self.shard.queueRetained(for: self.session) }
        self.migratedCount = self.session.state.queue.waitingCount
        self.session.lacksEarlier(self.shard.shared)
        var later: SessionQueue = early.queue.withoutRepeated(state.failedPrimary)
        if isPaged || !state.queue.isEmpty {
            let horizon: UInt64 = self.shard.wills.horizon(of: self.session, self.cutover)
            later = self.shard.wills.withoutSuperseded(later, asOf: horizon)
        }
        self.session.state.queue.appendWaiting(of: later)
        return true
    }

    /// Adds messages that lagging peers sent to the source before their markers. Call it after `complete`.
    ///
    /// - Parameters:
    ///   - image: the result of `DepartingSession.takeResidual`.
    ///   - shift: how far this node's clock for message expiry is ahead of the source's.
    /// - Returns: false if the image is malformed.
    package func addResidual(_ image: ByteBuffer, shift: Int64 = 0) -> Bool {
        guard let residual = SessionImage.decodeMessages(image, shift: shift) else { return false }
        if residual.waitingCount > 0, self.migratedCount == self.session.state.queue.waitingCount {
            self.shard.queueRetained(for: self.session)
            self.migratedCount = self.session.state.queue.waitingCount
        }
        self.session.state.queue.insertWaiting(of: residual, after: self.migratedCount) { later in
            residual.waitingCount > 0 ? self.shard.wills.withoutSuperseded(later) : later
        }
        self.migratedCount += residual.waitingCount
        return true
    }

    /// Discards the session because the migration was cancelled.
    package func abandon() {
        self.shard.migration.abandon(self.session)
    }
}

@available(*, unavailable)
extension ArrivingSession: Sendable {}
