import NIOCore

/// The state of one session migration at the source.
///
/// A migration passes through these phases:
///
/// 1. `fencing`: the broker looks for the session and closes its connection.
/// 2. `paging`: the destination copies the queue in pages. A session with a short queue skips this phase.
/// 3. `offered`: the subscriptions have been sent to the destination, and this node waits for the markers.
/// 4. `capturing`: the broker encodes the session, with the messages that precede the markers.
/// 5. `sent`: this node keeps the session until the destination confirms that it is stored.
///
/// A confirmed or cancelled migration is removed. An event that does not apply to the current phase has no effect.
package struct OutgoingMigration: Sendable {
    enum Phase: Sendable {
        /// A cancellation or a marker request takes effect only when the broker has responded.
        case fencing(isCancelled: Bool, markerDeadline: NIODeadline?)
        case paging(Paging)
        case offered(Session, MarkerWait)
        case capturing(Session, Snapshot)
        case sent(Session, Snapshot, ConfirmationWait)
    }

    struct Paging: Sendable {
        let epoch: UInt64
        /// Pages that have been requested and not yet sent.
        var pendingReads: Int = 0
    }

    /// The data that exists once the subscriptions have been sent.
    struct Session: Sendable {
        let epoch: UInt64
        /// The migration that brought the session here, if it still has lagging peers.
        let earlier: UInt64?
        /// The lagging peers of the `earlier` migration whose backlogs have not arrived.
        var unsettled: Set<NodeID>
        /// Nodes whose markers have arrived.
        var marked: Set<NodeID> = []
    }

    struct MarkerWait: Sendable {
        var awaited: Set<String>
        /// Unsettled and unreachable nodes, which must send their markers only after the session has left.
        let deferred: Set<NodeID>
        /// Nil until the destination has requested the markers.
        var deadline: NIODeadline?
    }

    /// The nodes whose markers had not arrived when the session was encoded.
    struct Snapshot: Sendable {
        /// Nodes whose messages from before their markers may be missing.
        let laggingPeers: Set<NodeID>
        /// Nodes that became members after the session was encoded. They know the destination, so they have no backlog
        /// here.
        var late: Set<NodeID> = []
    }

    struct ConfirmationWait: Sendable {
        /// Lagging peers whose backlogs are sent before the confirmation.
        var earlyBacklogs: Set<NodeID> = []
        /// The destination was declared dead, and its promoted replica may have the session.
        var awaitsPromotedReplica: Bool = false
    }

    let key: ClaimKey
    package let claim: MigrationMessage.Claim
    var deadline: NIODeadline
    /// Other nodes' claims with a higher epoch, which are processed when this migration ends.
    var held: [(from: String, claim: MigrationMessage.Claim)] = []
    /// This node has been linked to a promoted replica of the destination.
    var sawPromotedReplica: Bool = false
    /// The process that claimed the session is certainly dead.
    var isDestinationLost: Bool = false
    /// The part of `PagingSettings.inlineBytesMax` that this migration uses.
    var inlineBytes: Int = 0
    private(set) var phase: Phase = .fencing(isCancelled: false, markerDeadline: nil)

    init(claim: MigrationMessage.Claim, from peer: String, deadline: NIODeadline) {
        self.key = ClaimKey(destination: peer, number: claim.number)
        self.claim = claim
        self.deadline = deadline
    }

    // MARK: Queries

    var session: Session? {
        switch self.phase {
        case .fencing, .paging: nil
        case .offered(let session, _), .capturing(let session, _), .sent(let session, _, _): session
        }
    }

    var markerWait: MarkerWait? {
        guard case .offered(_, let wait) = self.phase else { return nil }
        return wait
    }

    var snapshot: Snapshot? {
        switch self.phase {
        case .fencing, .paging, .offered: nil
        case .capturing(_, let snapshot), .sent(_, let snapshot, _): snapshot
        }
    }

    var paging: Paging? {
        guard case .paging(let paging) = self.phase else { return nil }
        return paging
    }

    var sessionEpoch: UInt64? { self.session?.epoch ?? self.paging?.epoch }
    var isFencing: Bool { self.sessionEpoch == nil }

    /// Whether a later connection of the same user is waiting to discard the session.
    var holdsCleanStart: Bool { self.held.contains { $0.claim.discards && $0.claim.userName == self.claim.userName } }

    var isCancelled: Bool {
        guard case .fencing(let isCancelled, _) = self.phase else { return false }
        return isCancelled
    }

    package var isSent: Bool {
        guard case .sent = self.phase else { return false }
        return true
    }

    var awaitsPromotedReplica: Bool {
        guard case .sent(_, _, let wait) = self.phase else { return false }
        return wait.awaitsPromotedReplica
    }

    /// Whether the node's marker has arrived or is not needed.
    func isPastMarker(of node: NodeID) -> Bool {
        self.session?.marked.contains(node) == true || self.snapshot?.late.contains(node) == true
    }

    // MARK: Phase transitions

    mutating func beginPaging(epoch: UInt64) {
        if self.isFencing { self.phase = .paging(Paging(epoch: epoch)) }
    }

    mutating func onFound(_ session: Session, awaitedMarkers: Set<String>, deferred: Set<NodeID>) {
        let deadline: NIODeadline?
        switch self.phase {
        case .fencing(_, let markerDeadline): deadline = markerDeadline
        case .paging: deadline = nil
        case .offered, .capturing, .sent: return
        }
        self.phase = .offered(session, MarkerWait(awaited: awaitedMarkers, deferred: deferred, deadline: deadline))
    }

    mutating func beginCapture(laggingPeers: Set<NodeID>) {
        guard case .offered(let session, _) = self.phase else { return }
        self.phase = .capturing(session, Snapshot(laggingPeers: laggingPeers))
    }

    mutating func onCaptured() {
        guard case .capturing(let session, let snapshot) = self.phase else { return }
        self.phase = .sent(session, snapshot, ConfirmationWait())
    }

    // MARK: Events within a phase

    mutating func cancelAfterFencing() {
        guard case .fencing(_, let deadline) = self.phase else { return }
        self.phase = .fencing(isCancelled: true, markerDeadline: deadline)
    }

    mutating func addPendingReads(_ count: Int) {
        guard var paging = self.paging else { return }
        paging.pendingReads += count
        self.phase = .paging(paging)
    }

    mutating func onMarkersRequested(until deadline: NIODeadline) {
        if case .fencing(let isCancelled, _) = self.phase {
            self.phase = .fencing(isCancelled: isCancelled, markerDeadline: deadline)
        } else {
            self.updateMarkerWait { $0.deadline = deadline }
        }
    }

    mutating func awaitMarker(of peer: String) {
        self.updateMarkerWait { _ = $0.awaited.insert(peer) }
    }

    mutating func onMarker(from peer: String, node: NodeID?) {
        if let node { self.updateSession { _ = $0.marked.insert(node) } }
        self.stopAwaitingMarker(of: peer)
    }

    mutating func stopAwaitingMarker(of peer: String) {
        self.updateMarkerWait { _ = $0.awaited.remove(peer) }
    }

    mutating func stopAwaitingMarkers() {
        self.updateMarkerWait { $0.awaited = [] }
    }

    /// The node's backlog from the earlier migration has arrived.
    mutating func onSettled(_ node: NodeID) {
        self.updateSession { _ = $0.unsettled.remove(node) }
    }

    mutating func onNodeStarted(_ node: NodeID) {
        switch self.phase {
        case .fencing, .paging, .offered:
            break
        case .capturing(let session, var snapshot):
            snapshot.late.insert(node)
            self.phase = .capturing(session, snapshot)
        case .sent(let session, var snapshot, let wait):
            snapshot.late.insert(node)
            self.phase = .sent(session, snapshot, wait)
        }
    }

    mutating func setAwaitsPromotedReplica(_ awaitsPromotedReplica: Bool) {
        guard case .sent(let session, let snapshot, var wait) = self.phase else { return }
        wait.awaitsPromotedReplica = awaitsPromotedReplica
        self.phase = .sent(session, snapshot, wait)
    }

    /// Returns the lagging peers whose backlogs can be sent before the confirmation. Each is returned only once.
    mutating func takeDueBacklogs() -> [NodeID] {
        guard case .sent(let session, let snapshot, var wait) = self.phase else { return [] }
        let due: Set<NodeID> = snapshot.laggingPeers.intersection(session.marked)
            .subtracting(session.unsettled).subtracting(wait.earlyBacklogs)
        wait.earlyBacklogs.formUnion(due)
        self.phase = .sent(session, snapshot, wait)
        return due.sorted()
    }

    private mutating func updateSession(_ change: (inout Session) -> Void) {
        guard var session = self.session else { return }
        change(&session)
        switch self.phase {
        case .fencing, .paging: break
        case .offered(_, let wait): self.phase = .offered(session, wait)
        case .capturing(_, let snapshot): self.phase = .capturing(session, snapshot)
        case .sent(_, let snapshot, let wait): self.phase = .sent(session, snapshot, wait)
        }
    }

    private mutating func updateMarkerWait(_ change: (inout MarkerWait) -> Void) {
        guard case .offered(let session, var wait) = self.phase else { return }
        change(&wait)
        self.phase = .offered(session, wait)
    }
}
