package import NIOCore

/// A session on its way from its old owner to this node. It has its routes already, and queues the messages that it
/// takes.
///
/// Owned by the link loop.
package final class ArrivingSession {
    private let shard: Shard
    let session: Session
    private let crossing: Crossing
    private var image = ByteBuffer()
    /// How many of the waiting messages have come from the old owner. They are before those that have come directly.
    private var movedCount = 0
    /// All of it has come from the old owner.
    package private(set) var isWhole = false

    init(_ session: Session, _ crossing: Crossing, shard: Shard) {
        self.shard = shard
        self.session = session
        self.crossing = crossing
    }

    /// A marker has come, from a peer or from this node (nil): the session takes what that node sends from now on.
    package func onMarker(from origin: PeerSlot?) {
        self.crossing.onMarker(from: origin ?? Crossing.ownOrigin, lastFanOut: self.shard.delivery.lastFanOut)
        self.crossing.connectionSerial = self.shard.shared.wills.serial
    }

    /// Another node has the slot from now on, and has not sent its marker.
    package func forgetMarker(from origin: PeerSlot) {
        self.crossing.forgetMarker(from: origin)
    }

    /// Adds a part of the encoded session.
    ///
    /// - Returns: false if it is longer than any session can be.
    package func add(_ part: ByteBuffer) -> Bool {
        self.image.writeImmutableBuffer(part)
        let extra: Int = BridgeQueue(self.session, shard: self.shard)?.extraImageBytes ?? 0
        return self.image.readableBytes <= SessionImage.bytesMax(self.shard.configuration) + extra
    }

    /// Decodes the session: all parts are here.
    ///
    /// - Parameter shift: how far this node's clock for message expiry is ahead of the old owner's.
    /// - Returns: false if they cannot be read.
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
        self.isWhole = true
        self.session.state = state
        BridgeQueue(self.session, shard: self.shard)?.missedRetained.onArrived(state)
        if early.log.waitingCount > 0 { self.shard.queueRetained(for: self.session) }
        self.movedCount = self.session.state.log.waitingCount
        self.session.lacksEarlier(self.shard.shared)
        var later: OutboundLog = early.log.withoutRepeated(state.former)
        if isPaged || !state.log.isEmpty {
            let horizon: UInt64 = self.shard.wills.horizon(of: self.session, self.crossing)
            later = self.shard.wills.withoutSuperseded(later, asOf: horizon)
        }
        self.session.state.log.appendWaiting(of: later)
        return true
    }

    /// Adds messages that stragglers have sent to the old owner before their markers. After `complete`.
    ///
    /// - Parameters:
    ///   - image: as `DepartingSession.takeRest` makes it.
    ///   - shift: as for `complete`.
    /// - Returns: false if it cannot be read.
    package func addRest(_ image: ByteBuffer, shift: Int64 = 0) -> Bool {
        guard let rest = SessionImage.decodeMessages(image, shift: shift) else { return false }
        if rest.waitingCount > 0, self.movedCount == self.session.state.log.waitingCount {
            self.shard.queueRetained(for: self.session)
            self.movedCount = self.session.state.log.waitingCount
        }
        self.session.state.log.insertWaiting(of: rest, after: self.movedCount) { later in
            rest.waitingCount > 0 ? self.shard.wills.withoutSuperseded(later) : later
        }
        self.movedCount += rest.waitingCount
        return true
    }

    /// The move has come to nothing.
    package func abandon() {
        self.shard.migration.abandon(self.session)
    }
}

@available(*, unavailable)
extension ArrivingSession: Sendable {}
