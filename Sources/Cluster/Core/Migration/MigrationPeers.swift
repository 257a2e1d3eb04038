import NIOCore

/// What session migration knows about each peer. A peer's record is removed as soon as it is empty.
struct MigrationPeers: Sendable {
    enum Link: Equatable, Sendable {
        /// There has been no link since the peer joined or was declared dead.
        case absent
        case up
        case down(since: NIODeadline)
    }

    /// A promoted replica's request to be told when its wills have reached all sessions here.
    struct Barrier: Equatable, Sendable {
        let number: UInt64
        /// The migrations to this node that were running when the request arrived. Sessions that migrate later already
        /// contain the wills.
        let claims: [UInt64]
        var wasLaggingPeer: Bool = false
    }

    private struct Record: Equatable, Sendable {
        var link: Link = .absent
        /// The peer is a member that has not been declared dead.
        var isAlive: Bool = false
        /// The boot epoch of the process whose messages may still arrive, even if it has been declared dead.
        var epoch: UInt64?
        /// When the first claim since the peer's last response was sent to the peer.
        var awaitedSince: NIODeadline?
        var isLoggedUnresponsive: Bool = false
        /// When the peer was declared dead. It is set only while the peer has replicas, may be alive, and none of its
        /// replicas has been promoted.
        var failedAt: NIODeadline?
        /// After the peer has failed, its clients wait until this time for unresponsive nodes, which may hold its
        /// replicas.
        var replicaNodeDeadline: NIODeadline?
        /// The epochs of the sessions that the peer announced while it was unreachable, by client.
        var uncomparedSessions: [String: UInt64] = [:]
        var barrier: Barrier?
    }

    /// How long a peer still counts as reachable after its link breaks, because a broken link is usually restored at
    /// once.
    private let gracePeriod: TimeAmount
    private var records: [String: Record] = [:]
    /// The peers whose links are up. Claims share this set's storage.
    private(set) var linked: Set<String> = []
    private var barrierCount: Int = 0
    /// The recipients of the latest claim, cached because they rarely change.
    private var lastQueried: (peers: Set<String>, sorted: [String]) = ([], [])

    init(gracePeriod: TimeAmount) {
        self.gracePeriod = gracePeriod
    }

    var isEmpty: Bool { self.records.isEmpty }

    @discardableResult
    private mutating func update<Result>(_ name: String, _ change: (inout Record) -> Result) -> Result {
        let result: Result = change(&self.records[name, default: Record()])
        if self.records[name] == Record() { self.records[name] = nil }
        return result
    }

    // MARK: Membership

    func id(of name: String) -> NodeID? { self.records[name]?.epoch.map { NodeID(name: name, epoch: $0) } }

    /// Returns the peer's name and boot epoch, with epoch 0 if the peer is unknown.
    func presumedID(of name: String) -> NodeID { self.id(of: name) ?? NodeID(name: name, epoch: 0) }

    /// The processes whose messages may still arrive.
    var known: Set<NodeID> { Set(self.records.keys.compactMap(self.id)) }

    /// Whether gossip considers the peer alive, or there is a link to it.
    func isMember(_ name: String) -> Bool { self.records[name].map { $0.isAlive || $0.link == .up } ?? false }

    mutating func onJoined(_ node: NodeID) {
        self.update(node.name) { ($0.epoch, $0.isAlive, $0.failedAt) = (node.epoch, true, nil) }
    }

    /// The peer has left or is declared dead. Its process stays known until `onLost`.
    ///
    /// - Parameter replicaNodeDeadline: nil if the peer has no replicas.
    mutating func onAbsent(_ name: String, replicaNodeDeadline: NIODeadline?, now: NIODeadline) {
        for (other, record) in self.records where record.replicaNodeDeadline ?? .distantFuture <= now {
            self.update(other) { $0.replicaNodeDeadline = nil }
        }
        self.linked.remove(name)
        self.setBarrier(nil, of: name)
        self.update(name) { record in
            record = Record(
                epoch: record.epoch,
                failedAt: record.failedAt ?? (replicaNodeDeadline != nil && record.epoch != nil ? now : nil),
                replicaNodeDeadline: replicaNodeDeadline ?? record.replicaNodeDeadline
            )
        }
    }

    mutating func onLost(_ name: String) { self.update(name) { ($0.epoch, $0.failedAt) = (nil, nil) } }

    mutating func onReplicaPromoted(of name: String) { self.update(name) { $0.failedAt = nil } }

    func failureTime(of name: String) -> NIODeadline? { self.records[name]?.failedAt }

    func replicaNodeDeadline(of name: String) -> NIODeadline? { self.records[name]?.replicaNodeDeadline }

    // MARK: Links

    func link(to name: String) -> Link { self.records[name]?.link ?? .absent }

    func isReachable(_ name: String, now: NIODeadline) -> Bool {
        guard case .down(let since) = self.link(to: name) else { return self.linked.contains(name) }
        return now - since < self.gracePeriod
    }

    /// The peers that will most likely respond.
    func reachable(_ now: NIODeadline) -> Set<String> {
        guard self.records.count > self.linked.count else { return self.linked }
        return self.records.reduce(into: self.linked) { names, entry in
            if case .down(let since) = entry.value.link, now - since < self.gracePeriod { names.insert(entry.key) }
        }
    }

    /// - Returns: the sessions that were passed to `compareLater`, as epochs by client.
    mutating func onLinkUp(_ name: String) -> [String: UInt64] {
        self.linked.insert(name)
        return self.update(name) { record in
            record.link = .up
            return exchange(&record.uncomparedSessions, with: [:])
        }
    }

    mutating func onLinkDown(_ name: String, now: NIODeadline) {
        if self.linked.remove(name) != nil { self.update(name) { $0.link = .down(since: now) } }
    }

    mutating func compareLater(_ clientID: String, epoch: UInt64, at name: String) {
        self.update(name) { $0.uncomparedSessions[clientID] = epoch }
    }

    // MARK: Responses

    /// A claim is being sent to these peers.
    ///
    /// - Returns: their names, sorted.
    mutating func onQueried(_ names: Set<String>, now: NIODeadline) -> [String] {
        for name in names where self.records[name]?.awaitedSince == nil {
            self.records[name, default: Record()].awaitedSince = now
        }
        self.lastQueried = (names, names == self.lastQueried.peers ? self.lastQueried.sorted : names.sorted())
        return self.lastQueried.sorted
    }

    mutating func onResponse(from name: String) {
        self.update(name) { ($0.awaitedSince, $0.isLoggedUnresponsive) = (nil, false) }
    }

    /// Since when the peer has owed a response or lacked its link; `now` if neither applies.
    func unresponsiveSince(_ name: String, now: NIODeadline) -> NIODeadline {
        let awaitedSince: NIODeadline = self.records[name]?.awaitedSince ?? now
        guard case .down(let since) = self.link(to: name) else { return min(awaitedSince, now) }
        return min(awaitedSince, since)
    }

    /// - Returns: whether the peer's state has changed, in which case the caller should log it.
    mutating func setLoggedUnresponsive(_ isLogged: Bool, _ name: String) -> Bool {
        self.update(name) { exchange(&$0.isLoggedUnresponsive, with: isLogged) != isLogged }
    }

    // MARK: Barriers

    /// The unanswered requests, sorted by peer.
    var barriers: [(peer: String, barrier: Barrier)] {
        guard self.barrierCount > 0 else { return [] }
        return self.records.compactMapValues(\.barrier).sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    }

    mutating func setBarrier(_ barrier: Barrier?, of name: String) {
        let previous: Barrier? = self.update(name) { exchange(&$0.barrier, with: barrier) }
        self.barrierCount += (barrier == nil ? 0 : 1) - (previous == nil ? 0 : 1)
    }

    var violatedInvariant: String? {
        var (links, barriers): (Int, Int) = (0, 0)
        for (name, record) in self.records {
            if record == Record() { return "the empty record of \(name) remains" }
            if record.failedAt != nil, record.isAlive || record.epoch == nil { return "\(name) has not failed" }
            if record.link == .up, !self.linked.contains(name) { return "the link to \(name) is not indexed" }
            if record.link == .up { links += 1 }
            if record.barrier != nil { barriers += 1 }
        }
        return links == self.linked.count && barriers == self.barrierCount ? nil : "links or barriers are miscounted"
    }
}
