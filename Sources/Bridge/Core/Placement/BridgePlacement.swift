package import NIOCore

/// Decides whether this node runs a bridge.
///
/// There is no election. The node that is connected to the bridge's local session runs the bridge, and if two nodes
/// connect, ordinary session takeover displaces one of them. The rules here make such races rare: a running bridge
/// stays where it is, and nodes take turns to start a bridge that no node runs.
package struct BridgePlacement: Sendable {
    package typealias Peer = PlacementPeers.Peer

    package enum Action: Hashable, Sendable {
        /// Start the bridge, because no node runs it.
        case start
        /// Start the bridge, because the named node cannot reach the remote broker and this node can.
        case takeOver(from: String)
        /// Stop the bridge, because the named node runs it too.
        case yield(to: String)
        /// Test whether the remote broker is reachable, and call `onProbe`.
        case probe
        /// Connect without further pause, because a standby has reached the remote broker.
        case retry
    }

    package static let pollInterval: TimeAmount = .seconds(1)
    private static let rankDelay: TimeAmount = .seconds(1)
    /// How long to wait for a standby that stores the session, which may still be starting. If that node starts the
    /// bridge, the queue need not migrate.
    private static let holderDelay: TimeAmount = .seconds(5)
    /// How long a member that has never responded is assumed to run the bridge.
    private static let unknownPeerTimeout: TimeAmount = .seconds(3)
    /// How long an unresponsive node is assumed to keep running the bridge. A failed node is normally declared dead
    /// much sooner. If only its link is down, the situation is treated as a network partition after this time.
    private static let activePeerTimeout: TimeAmount = .seconds(60)
    /// How long two nodes may both run the bridge before one yields. After a partition, merging the sessions normally
    /// displaces one node within this time.
    private static let duplicateTimeout: TimeAmount = .seconds(15)

    private let node: String
    private var vacantSince: NIODeadline?
    private var duplicateSince: NIODeadline?
    private var earliestStart: NIODeadline = .distantPast
    private var probe: StandbyProbe = StandbyProbe()
    private var hasRetried: Bool = false

    package init(node: String) {
        self.node = node
    }

    /// The value of `PlacementReport.reachesRemote` for this node.
    package var reachesRemote: Bool { self.probe.hasSucceeded }

    /// Whether the bridge has started at some node, or no responsive node can start it.
    package static func isSettled(own: PlacementReport, peers: [Peer]) -> Bool {
        let current: [PlacementReport] = [own] + peers.compactMap(\.currentReport)
        return own.hasStarted || peers.contains { $0.report?.hasStarted == true }
            || !current.contains(where: \.isEligible)
    }

    /// Decides what this node should do about the bridge. Call this method after every poll of the peers.
    package mutating func onPoll(own: PlacementReport, peers: [Peer], now: NIODeadline) -> Action? {
        if own.isConnected || peers.contains(where: { $0.currentReport?.isConnected == true }) {
            self.probe.onConnected()
        }
        if !own.isRunning { self.duplicateSince = nil }
        guard own.isEligible, !own.isRunning else {
            self.vacantSince = nil
            self.probe.cancel()
            return own.isRunning ? self.whileRunning(own: own, peers: peers, now: now) : nil
        }
        let delay: TimeAmount = self.delay(own: own, peers: peers)
        let active: [Peer] = peers.filter { Self.mayBeRunning($0, now: now) }
        guard let first: Peer = active.first else {
            self.probe.cancel()
            let vacantSince: NIODeadline = self.vacantSince ?? max(now, self.earliestStart)
            self.vacantSince = vacantSince
            return now >= vacantSince + delay ? .start : nil
        }
        self.vacantSince = nil
        let seconds: Int = active.map { $0.currentReport?.networkFailureSeconds ?? 0 }.min() ?? 0
        switch self.probe.onActiveNode(failingFor: seconds, delay: delay, now: now) {
        case .probe: return .probe
        case .takeOver: return .takeOver(from: first.node)
        case nil: return nil
        }
    }

    package mutating func onProbe(succeeded: Bool, now: NIODeadline) {
        self.probe.onResult(succeeded: succeeded, now: now)
    }

    /// Another node has taken the local session. A poll that is in progress may not show that yet.
    package mutating func onDisplaced(now: NIODeadline) {
        self.vacantSince = nil
        self.earliestStart = now + Self.pollInterval + Self.rankDelay
    }

    private mutating func whileRunning(own: PlacementReport, peers: [Peer], now: NIODeadline) -> Action? {
        if own.isAttached,
            let rival = peers.first(where: { $0.node < self.node && $0.currentReport?.isAttached == true })
        {
            let since: NIODeadline = self.duplicateSince ?? now
            self.duplicateSince = since
            if now >= since + Self.duplicateTimeout { return .yield(to: rival.node) }
        } else {
            self.duplicateSince = nil
        }
        let shouldRetry: Bool = !own.isConnected && peers.contains { $0.currentReport?.reachesRemote == true }
        defer { self.hasRetried = shouldRetry }
        return shouldRetry && !self.hasRetried ? .retry : nil
    }

    /// How long this node waits for the standbys that rank higher: first those that store the session, then by name.
    private func delay(own: PlacementReport, peers: [Peer]) -> TimeAmount {
        var delay: TimeAmount = .zero
        for peer in peers {
            guard let report: PlacementReport = peer.report, report.isEligible, !report.isRunning else { continue }
            if report.holdsSession == own.holdsSession {
                if peer.node < self.node { delay += Self.rankDelay }
            } else if report.holdsSession {
                delay += Self.holderDelay
            }
        }
        return delay
    }

    private static func mayBeRunning(_ peer: Peer, now: NIODeadline) -> Bool {
        let unresponsiveTime: TimeAmount = now - (peer.unresponsiveSince ?? now)
        guard let report: PlacementReport = peer.report else { return unresponsiveTime < Self.unknownPeerTimeout }
        return report.isRunning && unresponsiveTime < Self.activePeerTimeout
    }
}
