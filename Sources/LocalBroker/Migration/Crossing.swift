/// Which messages a session takes while it moves between two nodes.
///
/// Both nodes are subscribed meanwhile, so both get the same messages. Each publishing node puts a *marker* at the same
/// place into what it sends to them: the old owner takes what comes before it, the new owner what follows. So no
/// message is lost or taken twice, whatever the delays.
///
/// Markers do not matter for shared subscriptions. Each publishing node chooses one member, and that one takes the
/// message.
///
/// Owned by the link loop.
final class Crossing {
    enum Side {
        case departing
        case arriving
    }

    let side: Side
    /// Copies of messages that the new owner delivers, in case that node dies before it has the session.
    var copies = OutboundLog()
    /// What stragglers send after the session was encoded. It is passed on to the new owner later.
    var rest = OutboundLog()
    /// What was passed on before the new owner had the session.
    var earlyRest = OutboundLog()
    /// The numbers of messages that are stored for the session although it does not take them. They are for its copy at a backup.
    var storedBeside: Set<UInt64> = []
    /// The outbox segment with the session's new messages for share groups; nil if there are none.
    var shareSegment: UInt64?
    /// Protects `rest` against failures.
    weak var remnant: Remnant?
    /// If set, every message after this one is taken, even from nodes without a marker. Messages to leave out are
    /// filtered earlier.
    var takesUnmarkedAfter: UInt64?
    /// The session has been encoded for the new owner.
    var isCaptured = false
    /// The new owner has the session.
    var isLeft = false
    /// The position of the `ConnectionLog` when the last marker arrived.
    var connectionSerial: UInt64 = .max
    /// For each node, the last message in the fan-out queue when its marker came. Messages up to that one are older
    /// than the marker.
    private var markers: [PeerSlot: UInt64] = [:]

    /// Stands for messages of this node's own clients.
    static let ownOrigin = PeerSlot.max

    init(_ side: Side) {
        self.side = side
    }

    /// The messages that are kept beside the session, and their bytes. They have the limits of a queue.
    var keptCount: Int {
        let forwarded: Int = self.isLeft ? self.remnant?.chunkMessages ?? 0 : self.earlyRest.waitingCount
        return self.copies.waitingCount + self.rest.waitingCount + forwarded
    }

    var keptBytes: Int {
        let forwarded: Int = self.isLeft ? self.remnant?.chunkBytes ?? 0 : self.earlyRest.byteCount
        return self.copies.byteCount + self.rest.byteCount + forwarded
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

    /// Whether a message came from a node without a marker, so that only the old owner gets it.
    func isOfStraggler(_ origin: PeerSlot, fanOut: UInt64, isShared: Bool) -> Bool {
        self.side == .departing && !isShared && !self.isMarked(origin, fanOut)
    }

    private func isMarked(_ origin: PeerSlot, _ fanOut: UInt64) -> Bool {
        guard let marker = self.markers[origin] ?? self.takesUnmarkedAfter else { return false }
        return fanOut == 0 || fanOut > marker
    }
}

@available(*, unavailable)
extension Crossing: Sendable {}
