import NIOCore

/// Tracks the sessions that have migrated to this node while a peer was unreachable.
///
/// A migration needs a marker from every node (see `MigrationCore`), but a client cannot wait for a network partition
/// to end. A node whose marker is missing is a *lagging peer*. It does not know that the session has left, and keeps
/// addressing messages to the source. The source therefore keeps the session's *residual routes*
/// (`ResidualRouteTable`), collects this *backlog*, and forwards it in a `residual` message. It stores the backlog in a
/// *residual queue* until the destination confirms it (`ResidualQueues`).
///
/// The invariant: the session accepts no message directly from a lagging peer until it has that peer's backlog. These
/// messages are thus also queued once and in order.
///
/// ```text
/// destination                   source                    lagging peer
///   │── taken ───────────────────▶│                            ╳  the session rejects the peer's messages
///   │                             │◀──────────── backlog ──────│  the link is restored
///   │◀── ready ───────────────────│
///   │── markerRequest ────────────────────────────────────────▶│
///   │◀───────────────────────────────────────────── marker ────│  the peer's later messages are paused
///   │                             │◀───────────── marker ──────│
///   │◀── residual ────────────────│                               the session accepts the peer's messages
///   │── residualStored ──────────▶│
/// ```
///
/// Both ends must agree on the names and boot epochs of the lagging peers. `state` lists those whose markers the source
/// lacks, and `taken` adds those whose markers the destination lacks. On `taken`, the source sends a backlog at once if
/// it has the peer's marker, considers the peer dead, or does not know its boot epoch.
///
/// Special cases and failures:
/// - The marker reaches the destination while the session is still arriving. The backlog is then sent before `taken`
///   (`MigrationCore+earlyResiduals.swift`).
/// - The session migrates again. The backlog follows it from node to node, and a source completes its own only when it
///   has that of the previous source. Until then the peer is *unsettled*, and is not asked for another marker.
/// - The lagging peer itself claims the session. Its claim waits until the session accepts its messages.
/// - Another copy is merged into the session. That copy stops receiving a lagging peer's messages at the peer's marker
///   for the merge, and the peer may not know the source's routes yet. To avoid a loss, the session accepts the peer's
///   messages from that marker on. These messages can overtake the backlog, or be repeated in it.
/// - The backlog is late. The pause affects all of the peer's messages, so it lasts at most `holdTimeout`.
/// - The marker is late. The session accepts the peer's messages `laggingPeerTimeout` after this node has linked with
///   it. In both cases, the backlog may still arrive later.
/// - The source has left or is dead. The destination stops waiting.
/// - The destination has left or is dead. The source requests the marker itself, and redirects the backlog to that one
///   session. A node that receives a backlog for a session that it no longer has also redirects it.
///
/// This type holds the destination's state and keeps its indexes consistent. `MigrationCore+laggingPeers.swift` chooses
/// the destination's actions, and `MigrationCore+residualRoutes.swift` those of the source.
struct LaggingPeerTracker: Sendable {
    typealias Key = MigrationCore.MigrationKey
    typealias HeldClaim = (from: String, claim: MigrationMessage.Claim)

    struct LaggingPeer: Sendable {
        /// The session rejects messages that come directly from the lagging peer.
        var isRejected: Bool
        /// The source has reported that it is linked with the lagging peer.
        var isReady: Bool = false
        /// The node's marker has arrived, and its later messages wait for the backlog.
        var isMarked: Bool = false
        /// The backlog has arrived or is lost.
        var isBacklogEnded: Bool = false
        /// When the session stops waiting and accepts the node's messages.
        var deadline: NIODeadline?
    }

    struct Migration: Sendable {
        let clientID: String
        let tableSequence: UInt64
        var nodes: [NodeID: LaggingPeer]
        /// The lagging peers' own claims to the session.
        var held: [HeldClaim] = []
    }

    private var migrations: [Key: Migration] = [:]
    /// Migrations that may have a deadline. `due(at:)` removes those that have none.
    private var timed: Set<Key> = []
    private var keysByClient: [String: Set<Key>] = [:]
    private var migrationCounts: [NodeID: Int] = [:]
    /// Migrations whose sessions began by rejecting their lagging peers' messages, by claim number.
    private var rejecting: [UInt64: Key] = [:]
    /// By node name: the number of sessions for which the node's messages are paused.
    private var pauseCounts: [String: Int] = [:]

    // MARK: Queries

    var count: Int { self.migrations.count }
    var sortedKeys: [Key] { self.migrations.keys.sorted(by: Key.order) }

    subscript(key: Key) -> Migration? { self.migrations[key] }

    func isLaggingPeer(_ node: NodeID) -> Bool { self.migrationCounts[node] != nil }

    /// The lagging peers of a migration whose backlogs have not arrived.
    func unsettled(ofMigration number: UInt64?) -> Set<NodeID> {
        guard let number, let key = self.rejecting[number], let migration = self.migrations[key] else { return [] }
        return Set(migration.nodes.filter { !$0.value.isBacklogEnded }.keys)
    }

    /// The client of a migration whose session never rejected its lagging peers' messages, as in a merge.
    func acceptingClient(of key: Key) -> String? {
        self.rejecting[key.number] == key ? nil : self.migrations[key]?.clientID
    }

    /// The migrations for which a client's session rejects a node's messages, and lacks that node's marker.
    func unmarkedKeys(of clientID: String, rejecting node: NodeID) -> [Key] {
        (self.keysByClient[clientID] ?? []).filter { key in
            self.migrations[key]?.nodes[node].map { $0.isRejected && !$0.isMarked } ?? false
        }.sorted(by: Key.order)
    }

    // MARK: Migrations and their lagging peers

    mutating func insert(_ migration: Migration, for key: Key, rejectsMessages: Bool) {
        self.migrations[key] = migration
        self.keysByClient[migration.clientID, default: []].insert(key)
        for node in migration.nodes.keys { self.migrationCounts[node, default: 0] += 1 }
        if rejectsMessages { self.rejecting[key.number] = key }
    }

    /// Removes a lagging peer, and the migration if that was its last one.
    ///
    /// - Returns: whether the migration was removed.
    mutating func remove(_ node: NodeID, from key: Key) -> Bool {
        guard self.migrations[key]?.nodes.removeValue(forKey: node) != nil else { return false }
        let count: Int = self.migrationCounts[node, default: 0] - 1
        self.migrationCounts[node] = count > 0 ? count : nil
        guard let migration = self.migrations[key], migration.nodes.isEmpty else { return false }
        self.migrations[key] = nil
        self.keysByClient[migration.clientID]?.remove(key)
        if self.keysByClient[migration.clientID]?.isEmpty == true { self.keysByClient[migration.clientID] = nil }
        if self.rejecting[key.number] == key { self.rejecting[key.number] = nil }
        return true
    }

    mutating func onReady(_ node: NodeID, _ key: Key) {
        self.migrations[key]?.nodes[node]?.isReady = true
    }

    mutating func onBacklogEnded(of node: NodeID, _ key: Key) {
        self.migrations[key]?.nodes[node]?.isBacklogEnded = true
    }

    /// The node's marker has arrived, and its messages are paused until `accept`.
    mutating func onMarker(of node: NodeID, _ key: Key, until deadline: NIODeadline) {
        self.migrations[key]?.nodes[node]?.isMarked = true
        self.setDeadline(deadline, of: node, key)
        self.pauseCounts[node.name, default: 0] += 1
    }

    /// The session accepts the node's messages from now on. The node's held claims are removed.
    ///
    /// - Returns: whether this was the last session for which the node's messages were paused.
    mutating func accept(_ node: NodeID, _ key: Key) -> Bool {
        guard let laggingPeer = self.migrations[key]?.nodes[node], laggingPeer.isRejected else { return false }
        self.migrations[key]?.nodes[node]?.isRejected = false
        self.migrations[key]?.nodes[node]?.deadline = nil
        self.migrations[key]?.held.removeAll { $0.from == node.name }
        guard laggingPeer.isMarked else { return false }
        let count: Int = self.pauseCounts[node.name, default: 0] - 1
        self.pauseCounts[node.name] = count > 0 ? count : nil
        return count <= 0
    }

    // MARK: Held claims

    /// Holds a claim if the claimed session still rejects the node's messages.
    ///
    /// - Returns: whether the claim is held.
    mutating func hold(_ claim: MigrationMessage.Claim, from node: NodeID) -> Bool {
        guard let keys = self.keysByClient[claim.clientID],
            let key = keys.first(where: { self.migrations[$0]?.nodes[node]?.isRejected == true })
        else { return false }
        self.migrations[key]?.held.append((node.name, claim))
        return true
    }

    func hasMigration(of clientID: String) -> Bool { self.keysByClient[clientID] != nil }

    /// - Returns: the numbers of the removed claims, in no particular order.
    mutating func removeClaims(of peer: String) -> [UInt64] {
        var numbers: [UInt64] = []
        for key in self.migrations.keys { numbers += self.migrations[key]?.held.removeClaims(of: peer) ?? [] }
        return numbers
    }

    // MARK: Deadlines

    var nextDeadline: NIODeadline? {
        self.timed.compactMap { key in self.migrations[key]?.nodes.values.compactMap(\.deadline).min() }.min()
    }

    var sortedTimedKeys: [Key] { self.timed.sorted(by: Key.order) }

    /// Has no effect if the session already accepts the node's messages.
    mutating func setDeadline(_ deadline: NIODeadline, of node: NodeID, _ key: Key) {
        guard self.migrations[key]?.nodes[node]?.isRejected == true else { return }
        self.migrations[key]?.nodes[node]?.deadline = deadline
        self.timed.insert(key)
    }

    /// A node cannot send its marker without a link, so the wait for the marker does not time out.
    mutating func onLinkDown(_ node: NodeID) {
        for key in self.migrations.keys where self.migrations[key]?.nodes[node]?.isMarked == false {
            self.migrations[key]?.nodes[node]?.deadline = nil
        }
    }

    /// The lagging peers whose deadlines have passed, in a fixed order.
    mutating func due(at now: NIODeadline) -> [(key: Key, node: NodeID)] {
        var due: [(key: Key, node: NodeID)] = []
        for key in self.timed {
            let deadlines: [NodeID: NIODeadline] = self.migrations[key]?.nodes.compactMapValues { $0.deadline } ?? [:]
            if deadlines.isEmpty { self.timed.remove(key) }
            for (node, deadline) in deadlines where deadline <= now { due.append((key, node)) }
        }
        due.sort { ($0.key.number, $0.key.source, $0.node) < ($1.key.number, $1.key.source, $1.node) }
        return due
    }

    var violatedInvariant: String? {
        var counts: [NodeID: Int] = [:]
        var pauses: [String: Int] = [:]
        for (key, migration) in self.migrations {
            if migration.nodes.isEmpty { return "a migration is tracked without lagging peers" }
            if self.keysByClient[migration.clientID]?.contains(key) != true { return "a migration is not indexed" }
            for (node, laggingPeer) in migration.nodes {
                counts[node, default: 0] += 1
                if laggingPeer.isMarked, laggingPeer.isRejected { pauses[node.name, default: 0] += 1 }
                if laggingPeer.deadline != nil, !self.timed.contains(key) {
                    return "a lagging peer's deadline has no timer"
                }
            }
        }
        return counts == self.migrationCounts && pauses == self.pauseCounts
            ? nil : "lagging peers or pauses are miscounted"
    }
}
