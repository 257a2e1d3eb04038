import NIOCore

/// The residual routes: those that this node keeps for sessions that have left, because lagging peers still send their
/// messages here.
///
/// Routes are *orphaned* when the destination stops or fails. The session may survive on any node, so no destination
/// will fetch the backlogs. This node then requests the markers itself, under a claim number of its own, and redirects
/// the messages that precede them.
struct ResidualRouteTable: Sendable {
    struct ResidualRoutes: Sendable {
        let clientID: String
        /// Lagging peers whose messages from before their markers have not been forwarded yet.
        var nodes: Set<NodeID>
        /// Nodes whose markers have arrived.
        var marked: Set<NodeID>
        /// Nodes whose backlogs have been requested from the broker.
        var requested: Set<NodeID> = []
        /// The unfinished migration that brought the session here, and its lagging peers whose backlogs have not
        /// arrived.
        let earlier: UInt64?
        var unsettled: Set<NodeID>
        var isOrphaned: Bool = false
    }

    /// A peer gets this long to learn an orphaned session's current routes before its marker is requested.
    static let orphanInterval: TimeAmount = .milliseconds(1_500)
    /// The maximum number of sessions with residual routes. Further sessions get empty backlogs, so their lagging
    /// peers' messages are lost.
    private static let countMax: Int = 100_000
    /// The maximum number of entries for one client, not counting orphaned ones. Beyond this limit, a backlog is
    /// redirected to the session instead of forwarded to the destination.
    private static let countPerClientMax: Int = 16

    private var residualRoutes: [ClaimKey: ResidualRoutes] = [:]
    /// The keys of the routes, by the number of the earlier migration that brought each session here.
    private var keysByMigration: [UInt64: ClaimKey] = [:]
    private var countsByClient: [String: Int] = [:]
    /// The keys of the orphaned routes, by the claim number under which their markers are requested. An entry outlives
    /// its routes until the next check.
    private(set) var orphans: [UInt64: ClaimKey] = [:]
    private var linkedAtLastCheck: Set<String> = []
    /// When to call `takeMarkerRequests`.
    private(set) var nextDeadline: NIODeadline?

    var count: Int { self.residualRoutes.count }
    var isFull: Bool { self.residualRoutes.count >= Self.countMax }
    var sortedKeys: [ClaimKey] { self.residualRoutes.keys.sorted(by: ClaimKey.order) }

    subscript(key: ClaimKey) -> ResidualRoutes? { self.residualRoutes[key] }

    func hasRoom(for clientID: String) -> Bool {
        !self.isFull && self.countsByClient[clientID, default: 0] < Self.countPerClientMax
    }

    mutating func insert(
        _ key: ClaimKey,
        clientID: String,
        session: OutgoingMigration.Session,
        laggingPeers: Set<NodeID>
    ) {
        self.residualRoutes[key] = ResidualRoutes(
            clientID: clientID,
            nodes: laggingPeers,
            marked: session.marked,
            earlier: session.earlier,
            unsettled: session.unsettled
        )
        self.countsByClient[clientID, default: 0] += 1
        if let earlier = session.earlier { self.keysByMigration[earlier] = key }
    }

    /// Removes a lagging peer whose backlog has been forwarded. If no lagging peer remains, the routes are removed too.
    ///
    /// - Returns: whether the routes were removed.
    mutating func remove(_ node: NodeID, from key: ClaimKey) -> Bool {
        self.residualRoutes[key]?.nodes.remove(node)
        guard let routes = self.residualRoutes[key], routes.nodes.isEmpty else { return false }
        self.residualRoutes[key] = nil
        if let earlier = routes.earlier { self.keysByMigration[earlier] = nil }
        if !routes.isOrphaned { self.decrementCount(of: routes.clientID) }
        return true
    }

    private mutating func decrementCount(of clientID: String) {
        let count: Int = self.countsByClient[clientID, default: 0] - 1
        self.countsByClient[clientID] = count > 0 ? count : nil
    }

    mutating func onMarker(of node: NodeID, _ key: ClaimKey) { self.residualRoutes[key]?.marked.insert(node) }

    /// - Returns: false if the node has no backlog here, or its backlog has already been requested.
    mutating func requestBacklog(of node: NodeID, _ key: ClaimKey) -> Bool {
        self.residualRoutes[key]?.nodes.contains(node) == true
            && self.residualRoutes[key]?.requested.insert(node).inserted == true
    }

    /// The node's backlog from an earlier migration has arrived.
    ///
    /// - Returns: the key of the routes that were waiting for the backlog.
    mutating func onSettled(_ node: NodeID, migration: UInt64) -> ClaimKey? {
        guard let key = self.keysByMigration[migration] else { return nil }
        return self.residualRoutes[key]?.unsettled.remove(node) == nil ? nil : key
    }

    // MARK: Orphans

    /// - Parameter number: an unused claim number.
    mutating func orphan(_ key: ClaimKey, number: UInt64, now: NIODeadline) {
        guard let routes = self.residualRoutes[key] else { return }
        self.decrementCount(of: routes.clientID)
        self.residualRoutes[key]?.isOrphaned = true
        self.orphans[number] = key
        self.nextDeadline = self.nextDeadline ?? now + Self.orphanInterval
    }

    /// Returns the marker requests to send now. Requests are repeated, because a peer ignores them until it has this
    /// node's subscription table.
    mutating func takeMarkerRequests(linked: Set<String>, now: NIODeadline) -> [(number: UInt64, node: NodeID)] {
        guard let due = self.nextDeadline, due <= now else { return [] }
        let ready: Set<String> = self.linkedAtLastCheck.intersection(linked)
        self.orphans = self.orphans.filter { self.residualRoutes[$0.value] != nil }
        self.linkedAtLastCheck = self.orphans.isEmpty ? [] : linked
        self.nextDeadline = self.orphans.isEmpty ? nil : now + Self.orphanInterval
        var requests: [(number: UInt64, node: NodeID)] = []
        for (number, key) in self.orphans.sorted(by: { $0.key < $1.key }) {
            let nodes: [NodeID] = self.residualRoutes[key].map { $0.nodes.subtracting($0.marked).sorted() } ?? []
            for node in nodes where ready.contains(node.name) { requests.append((number, node)) }
        }
        return requests
    }

    var violatedInvariant: String? {
        var counts: [String: Int] = [:]
        for (key, routes) in self.residualRoutes {
            if routes.nodes.isEmpty { return "routes are kept for no lagging peer" }
            if routes.isOrphaned != self.orphans.values.contains(key) { return "orphaned routes are not indexed" }
            if !routes.isOrphaned { counts[routes.clientID, default: 0] += 1 }
        }
        if counts != self.countsByClient { return "a client's leftover routes are miscounted" }
        if self.orphans.isEmpty != (self.nextDeadline == nil) { return "orphaned routes and their timer disagree" }
        return self.keysByMigration.allSatisfy { self.residualRoutes[$1]?.earlier == $0 }
            ? nil : "an index has lost its routes"
    }
}
