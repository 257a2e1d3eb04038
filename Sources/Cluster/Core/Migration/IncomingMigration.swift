import NIOCore

/// The state of one session migration at the destination.
///
/// A migration passes through four phases:
///
/// 1. `subscribing`: the source sends the session's subscriptions, in parts.
/// 2. `installing`: the broker adds routes for these subscriptions.
/// 3. `transferring`: the reachable nodes have been asked for their markers. Once the source has the markers, it sends
///    the session state, in parts.
/// 4. `received`: the last part has arrived, or the source has failed. The migration is done when no marker and no
///    backlog is outstanding.
///
/// A cancelled migration is removed from its claim. An event that does not apply to the current phase has no effect.
struct IncomingMigration: Sendable {
    private enum Phase: Sendable {
        case subscribing(ByteBuffer)
        case installing
        case transferring(Transfer)
        case received(Transfer, Receipt)
    }

    /// The data that exists once the session's routes are installed.
    struct Transfer: Sendable {
        /// The change of this node's subscription table that contains the routes.
        let tableSequence: UInt64
        var awaitedMarkers: Set<String>
        /// Nodes that were asked for their markers.
        var queried: Set<NodeID>
        /// Nodes whose markers had not reached the source when it encoded the session.
        var laggingPeers: Set<NodeID>
    }

    /// The data that exists once no more session state is expected.
    struct Receipt: Sendable {
        var outcome: Outcome
        /// Nodes that need no marker, because the source did not know them when it encoded the session.
        var restarted: Set<NodeID> = []
        /// Lagging peers whose markers have arrived but whose backlogs have not. Nil until the session's last part
        /// arrives.
        var awaitedBacklogs: Set<NodeID>?
        var receivedBacklogs: Set<NodeID> = []
    }

    enum Outcome: Hashable, Sendable {
        case complete
        /// The source was declared dead after it had sent the whole session.
        case completeBeforeFailure
        /// The source was declared dead before it had sent the whole session, so its queued messages are missing. If it
        /// has a replica, the replica also contains the messages that have arrived here.
        case partial(hasReplica: Bool)
    }

    /// A limit that exceeds the size of any session's subscriptions.
    private static let subscriptionBytesMax: Int = 256 << 20

    let epoch: UInt64
    var deadline: NIODeadline
    /// Nodes whose markers have arrived or are not needed.
    private(set) var marked: Set<NodeID> = []
    /// Nodes that must not be asked for their markers yet, because the source lacks earlier messages from them.
    private(set) var unsettled: Set<NodeID> = []
    private var phase: Phase = .subscribing(ByteBuffer())

    init(epoch: UInt64, deadline: NIODeadline) {
        self.epoch = epoch
        self.deadline = deadline
    }

    // MARK: Queries

    var transfer: Transfer? {
        switch self.phase {
        case .subscribing, .installing: nil
        case .transferring(let transfer), .received(let transfer, _): transfer
        }
    }

    var receipt: Receipt? {
        guard case .received(_, let receipt) = self.phase else { return nil }
        return receipt
    }

    /// Whether all subscriptions have arrived and the session state has not.
    var awaitsState: Bool {
        switch self.phase {
        case .subscribing, .received: false
        case .installing, .transferring: true
        }
    }

    var isInstalling: Bool { self.awaitsState && self.transfer == nil }
    var isReceived: Bool { self.receipt != nil }
    var isSourceDead: Bool { self.isPartial || self.receipt?.outcome == .completeBeforeFailure }
    var isReplaceableByReplica: Bool { self.receipt?.outcome == .partial(hasReplica: true) }

    var isPartial: Bool {
        guard let receipt = self.receipt, case .partial = receipt.outcome else { return false }
        return true
    }

    var isDone: Bool {
        guard case .received(let transfer, let receipt) = self.phase else { return false }
        return transfer.awaitedMarkers.isEmpty && (receipt.awaitedBacklogs?.isEmpty ?? true)
    }

    /// Lagging peers whose backlogs the source can still send before the session is used; nil until the session's last
    /// part has arrived.
    var missingBacklogs: Set<NodeID>? {
        guard case .received(let transfer, let receipt) = self.phase, receipt.awaitedBacklogs != nil else { return nil }
        return transfer.laggingPeers.intersection(self.marked)
            .subtracting(receipt.restarted).subtracting(receipt.receivedBacklogs)
    }

    /// Whether this session takes precedence when it is merged with another one of the same client.
    func isNewer(_ source: String, than other: Self, _ otherSource: String) -> Bool {
        guard self.isPartial == other.isPartial else { return other.isPartial }
        return (self.epoch, source) > (other.epoch, otherSource)
    }

    // MARK: Phase transitions

    /// - Returns: the subscriptions received so far, or nil if the part is unexpected or exceeds the size limit.
    mutating func onSubscriptions(_ part: ByteBuffer, isLast: Bool, unsettled: Set<NodeID>) -> ByteBuffer? {
        guard case .subscribing(var subscriptions) = self.phase,
            subscriptions.readableBytes + part.readableBytes <= Self.subscriptionBytesMax
        else { return nil }
        subscriptions.writeImmutableBuffer(part)
        self.unsettled.formUnion(unsettled)
        self.phase = isLast ? .installing : .subscribing(subscriptions)
        return subscriptions
    }

    mutating func onInstalled(tableSequence: UInt64, awaitedMarkers: Set<String>, queried: Set<NodeID>) {
        guard case .installing = self.phase else { return }
        self.phase = .transferring(
            Transfer(tableSequence: tableSequence, awaitedMarkers: awaitedMarkers, queried: queried, laggingPeers: [])
        )
    }

    /// The last part of the session state has arrived.
    ///
    /// - Parameter known: the nodes and promoted replicas that this node knows, except the source.
    /// - Returns: the nodes in `known` that the source does not know. They need no marker.
    mutating func onLastPart(known: Set<NodeID>) -> Set<NodeID> {
        guard let transfer = self.transfer else { return [] }
        let unmet: Set<NodeID> = known.subtracting(transfer.queried).subtracting(transfer.laggingPeers)
            .subtracting(self.marked)
        var receipt: Receipt = self.receipt ?? Receipt(outcome: .complete)
        receipt.restarted.formUnion(unmet)
        if receipt.awaitedBacklogs == nil { receipt.awaitedBacklogs = [] }
        self.marked.formUnion(unmet)
        self.phase = .received(transfer, receipt)
        return unmet
    }

    /// The source was declared dead. If the routes are not installed yet, the caller must cancel the migration.
    mutating func onSourceDead(hasReplica: Bool) {
        if case .transferring(let transfer) = self.phase {
            self.phase = .received(transfer, Receipt(outcome: .partial(hasReplica: hasReplica)))
        } else if !self.isPartial {
            self.updateReceipt { $0.outcome = .completeBeforeFailure }
        }
    }

    // MARK: Markers and backlogs

    mutating func onMarkerRequested(from peer: String, node: NodeID?) {
        self.updateTransfer { transfer in
            transfer.awaitedMarkers.insert(peer)
            if let node { transfer.queried.insert(node) }
        }
    }

    mutating func onMarker(from peer: String, node: NodeID?) {
        if let node { self.marked.insert(node) }
        self.stopAwaitingMarker(of: peer)
    }

    mutating func stopAwaitingMarker(of peer: String) {
        self.updateTransfer { _ = $0.awaitedMarkers.remove(peer) }
    }

    mutating func onNodeStarted(_ node: NodeID) {
        guard self.isReceived else { return }
        self.marked.insert(node)
        self.updateReceipt { _ = $0.restarted.insert(node) }
    }

    mutating func addLaggingPeers(_ nodes: [NodeID]) {
        self.updateTransfer { $0.laggingPeers.formUnion(nodes) }
    }

    /// Replaces the set of awaited backlogs, and extends the deadline if one of them is new.
    mutating func awaitBacklogs(of nodes: Set<NodeID>, until deadline: NIODeadline) {
        guard let awaited = self.receipt?.awaitedBacklogs else { return }
        if !nodes.isSubset(of: awaited) { self.deadline = max(self.deadline, deadline) }
        self.updateReceipt { $0.awaitedBacklogs = nodes }
    }

    mutating func onBacklog(of node: NodeID) {
        self.updateReceipt { receipt in
            receipt.receivedBacklogs.insert(node)
            receipt.awaitedBacklogs?.remove(node)
        }
    }

    /// Gives up on all outstanding markers and backlogs.
    mutating func stopWaiting() {
        self.updateTransfer { $0.awaitedMarkers = [] }
        self.updateReceipt { $0.awaitedBacklogs?.removeAll() }
    }

    private mutating func updateTransfer(_ change: (inout Transfer) -> Void) {
        guard var transfer = self.transfer else { return }
        change(&transfer)
        if let receipt = self.receipt {
            self.phase = .received(transfer, receipt)
        } else {
            self.phase = .transferring(transfer)
        }
    }

    private mutating func updateReceipt(_ change: (inout Receipt) -> Void) {
        guard case .received(let transfer, var receipt) = self.phase else { return }
        change(&receipt)
        self.phase = .received(transfer, receipt)
    }
}
