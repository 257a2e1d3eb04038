package import NIOCore

/// Derives a bridge's `PeerActivity` from the polls of the cluster.
///
/// It remembers absent members itself, because a partition can last longer than gossip lists them.
package struct PeerActivityTracker: Sendable {
    /// What the cluster knows about members that are not healthy.
    package struct AbsentPeers: Sendable {
        /// The members that are suspected, declared dead, or have not been seen since this node started.
        package var unreachable: Set<String>
        /// The members that have left, were forgotten or are proven dead. This set overrides `unreachable`.
        package var ended: Set<String>
        /// The members that were known before this node started, whatever their state.
        package var stored: Set<String>

        package init(unreachable: Set<String> = [], ended: Set<String> = [], stored: Set<String> = []) {
            self.unreachable = unreachable
            self.ended = ended
            self.stored = stored
        }
    }

    private static let responseTimeout: TimeAmount = .seconds(3)
    /// Limits how many absent members are remembered. One absent member has the same effect as many.
    private static let absentMax: Int = 1_024

    package private(set) var activity: PeerActivity = PeerActivity()
    /// Eligible members whose processes may exist.
    private var possiblyAlive: Set<String> = []
    private var ended: Set<String> = []
    private var hasSeenPeerRun: Bool = false

    package init() {}

    /// - Parameters:
    ///   - isRunning: this node runs the bridge.
    ///   - isEligible: whether the named node may run the bridge.
    package mutating func onPoll(
        isRunning: Bool,
        peers: [PlacementPeers.Peer],
        absences: AbsentPeers,
        isEligible: (String) -> Bool,
        now: NIODeadline
    ) {
        let live: Set<String> = Set(peers.map(\.node))
        self.ended = self.ended.intersection(absences.unreachable).subtracting(live).union(absences.ended)
        let known: Set<String> = self.possiblyAlive.union(live).union(absences.unreachable)
        let candidates: Set<String> = known.subtracting(self.ended).filter(isEligible)
        let absent: Set<String> = candidates.subtracting(live)
        self.possiblyAlive = candidates.intersection(live).union(absent.sorted().prefix(Self.absentMax))
        if known.union(self.ended).union(absences.stored).contains(where: isEligible) { self.activity.hasPeers = true }

        let hasUnresponsivePeer: Bool = peers.contains { peer in
            guard candidates.contains(peer.node), let since: NIODeadline = peer.unresponsiveSince else { return false }
            return now >= since + Self.responseTimeout || absences.unreachable.contains(peer.node)
        }
        let isUnreachable: Bool = hasUnresponsivePeer || !absent.isEmpty
        let isPeerRunning: Bool = peers.contains { $0.currentReport?.isRunning == true }
        // A member that was unreachable at the previous poll may have stayed unreachable until now.
        if isUnreachable || self.activity.isPeerUnreachable || isRunning && isPeerRunning {
            self.activity.lastContested = now
        }
        self.activity.isPeerUnreachable = isUnreachable
        self.activity.hasRival = isRunning && isPeerRunning
        if isPeerRunning, !isRunning { self.hasSeenPeerRun = true }
    }

    /// This node starts a runner.
    package mutating func onStart() {
        self.activity.isTakeover = self.hasSeenPeerRun
        self.hasSeenPeerRun = false
    }
}
