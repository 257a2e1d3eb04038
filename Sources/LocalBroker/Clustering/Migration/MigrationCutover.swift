/// Decides which messages a session accepts while it migrates between two nodes. See `MigrationCore` for the protocol.
///
/// The source and the destination are both subscribed during a migration, so both receive the same messages. Each
/// publishing node inserts a *marker* at the same position in its streams to the two. The source accepts the messages
/// before the marker, and the destination those after it. No message is lost or duplicated, whatever the delays.
///
/// Markers do not apply to shared subscriptions. The publishing node chooses one member, which accepts the message.
///
/// Owned by the link loop.
final class MigrationCutover {
    enum Side {
        case departing
        case arriving
    }

    let side: Side
    /// Copies of the messages that the destination delivers, in case it fails before it has stored the session.
    var copies = SessionQueue()
    /// Messages that lagging peers sent after the session was encoded. They are forwarded to the destination later.
    var residual = SessionQueue()
    /// Messages of lagging peers that were forwarded before the destination had stored the session.
    var earlyResidual = SessionQueue()
    /// The numbers of messages that are stored for the session without joining its queue. Its replica needs them.
    var storedOutsideQueue: Set<UInt64> = []
    /// The outbox segment with the session's new messages for share groups; nil if there are none.
    var shareSegment: UInt64?
    /// Stores the messages in `residual`, so that they survive a failure of this node.
    weak var residualQueue: ResidualQueue?
    /// If set, this fan-out number serves as the marker of every node that has not sent one. `LaggingPeers` has already
    /// filtered out the messages that the session must refuse.
    var takesUnmarkedAfter: UInt64?
    /// The session has been encoded for the destination.
    var isCaptured = false
    /// The destination has stored the session.
    var hasLeft = false
    /// The position of the `ConnectionLog` when the last marker arrived.
    var connectionSerial: UInt64 = .max
    /// For each node, the number of the last message that was in the fan-out queue when the node's marker arrived.
    /// Messages up to that number are older than the marker.
    private var markers: [PeerSlot: UInt64] = [:]

    /// The peer slot that represents this node's own clients.
    static let ownOrigin = PeerSlot.max

    init(_ side: Side) {
        self.side = side
    }

    /// The number and size of the messages that are held outside the session's queue. The queue limits apply to them.
    var heldCount: Int {
        let forwarded: Int = self.hasLeft ? self.residualQueue?.chunkMessages ?? 0 : self.earlyResidual.waitingCount
        return self.copies.waitingCount + self.residual.waitingCount + forwarded
    }

    var heldBytes: Int {
        let forwarded: Int = self.hasLeft ? self.residualQueue?.chunkBytes ?? 0 : self.earlyResidual.byteCount
        return self.copies.byteCount + self.residual.byteCount + forwarded
    }

    func onMarker(from origin: PeerSlot, lastFanOut: UInt64) {
        if self.markers[origin] == nil { self.markers[origin] = lastFanOut }
    }

    func hasMarker(from origin: PeerSlot) -> Bool { self.markers[origin] != nil }

    func forgetMarker(from origin: PeerSlot) {
        self.markers[origin] = nil
    }

    /// - Parameter fanOut: the message's number in the fan-out queue; 0 if it did not wait there.
    func takes(from origin: PeerSlot, fanOut: UInt64, isShared: Bool) -> Bool {
        switch self.side {
        case .departing:
            return !self.isCaptured && (isShared || !self.isMarked(origin, fanOut))
        case .arriving:
            return isShared || self.isMarked(origin, fanOut)
        }
    }

    /// Whether a message precedes its node's marker, so that only the source accepts it.
    func isOfLaggingPeer(_ origin: PeerSlot, fanOut: UInt64, isShared: Bool) -> Bool {
        self.side == .departing && !isShared && !self.isMarked(origin, fanOut)
    }

    private func isMarked(_ origin: PeerSlot, _ fanOut: UInt64) -> Bool {
        guard let marker = self.markers[origin] ?? self.takesUnmarkedAfter else { return false }
        return fanOut == 0 || fanOut > marker
    }
}

@available(*, unavailable)
extension MigrationCutover: Sendable {}
