package import NIOCore

/// Decides when this node promotes a replica. `PromotionShell` describes the whole failover.
///
/// A primary is *proven dead* if its link port refuses connections, it has left gracefully, its node has restarted, or
/// the operator has forgotten it. After `absenceMax` it counts as dead without proof.
///
/// The replica of a dead primary is promoted at once, unless another node may have a newer one. A primary that is
/// merely unreachable may still serve its clients behind a network partition. In these two uncertain cases, the replica
/// is promoted after a short wait, or as soon as one of its clients connects, and its sessions are adopted
/// provisionally.
///
/// A value without I/O or clock.
package struct PromotionCore: Sendable {
    package struct Settings: Hashable, Sendable {
        /// How long a replica found at startup waits for its primary, unless one of its clients connects.
        package var startupTimeout = TimeAmount.minutes(5)
        /// A primary that is absent for this long counts as dead, because other nodes no longer keep a backlog for it.
        package var absenceMax = TimeAmount.minutes(30)

        /// How long provisional adoption postpones session expiry. A will without a Will Delay Interval is postponed
        /// for at most this long.
        package var willPostponement: TimeAmount = .minutes(10)
        /// How long to wait for proof of death before adopting sessions provisionally. With proof, wills need not be
        /// postponed.
        package var proofTime: TimeAmount = .milliseconds(250)
        /// How long to wait before a promotion if another node may report a newer replica.
        package var doubtTime: TimeAmount = .seconds(2)

        package init() {}
    }

    package enum Instruction: Hashable, Sendable {
        /// - Parameter isPrimaryDead: the primary counts as dead, and not merely unreachable.
        case promote(NodeID, isPrimaryDead: Bool)
        /// The primary is dead: adopt its sessions permanently.
        case settle(NodeID)
        /// The primary may be alive: adopt its sessions provisionally.
        case adopt(NodeID)
        /// The primary is alive and has its sessions.
        case close(NodeID)
    }

    private struct AbsentPrimary: Sendable {
        var since: NIODeadline
        var isDead: Bool
        /// One of the primary's clients has connected on this side of a possible network partition.
        var isWanted = false
        /// This node has just started, and gossip may not have found the primary yet.
        var isPresumed: Bool = false
    }

    private enum PromotionState: Sendable {
        case promoted
        case adopting
        /// The sessions are being adopted permanently.
        case settling
        case closing
    }

    /// How long a client's connection is remembered if its primary has not been declared dead yet.
    private static let clientTime = TimeAmount.seconds(30)

    package let settings: Settings
    /// The members that are alive, with their boot epochs.
    private var members: [String: UInt64] = [:]
    private var absences: [NodeID: AbsentPrimary] = [:]
    private var promoted: [NodeID: PromotionState] = [:]
    /// When a client of each primary last connected.
    private var clients: [NodeID: NIODeadline] = [:]

    package init(settings: Settings = Settings()) {
        self.settings = settings
    }

    /// Nodes that are proven dead.
    package var dead: Set<NodeID> { Set(self.absences.lazy.filter(\.value.isDead).map(\.key)) }

    package func isAbsent(_ node: NodeID) -> Bool { self.absences[node] != nil }

    // MARK: Events

    /// Records that a node has joined or rejoined the cluster.
    ///
    /// - Parameter resumesSessions: the node has started with the sessions of its previous process.
    package mutating func onAlive(_ node: NodeID, resumesSessions: Bool) {
        self.members[node.name] = node.epoch
        self.absences[node] = nil
        // The node's earlier processes are dead. If the node has kept their data, a replica of such a process is needed
        // only if it is already promoted.
        for primary in self.absences.keys where primary.name == node.name {
            if resumesSessions, self.promoted[primary] == nil {
                self.absences[primary] = nil
            } else {
                self.absences[primary]?.isDead = true
            }
        }
    }

    /// A node has failed or left, or an absent one is proven dead.
    package mutating func onPeerLost(_ node: NodeID, isDead: Bool, now: NIODeadline) {
        if self.members[node.name] == node.epoch { self.members[node.name] = nil }
        let before = self.absences[node]
        self.absences[node] = AbsentPrimary(
            since: before?.since ?? now,
            isDead: isDead || before?.isDead == true,
            isWanted: before?.isWanted == true || self.clients[node].map { now - $0 < Self.clientTime } == true
        )
    }

    /// A client has connected whose session is in a replica. The primary may not have been declared dead yet.
    package mutating func onClient(of primary: NodeID, now: NIODeadline) {
        self.clients[primary] = now
        self.absences[primary]?.isWanted = true
    }

    /// A promoted replica has ended.
    package mutating func onClosed(_ primary: NodeID) {
        self.promoted[primary] = nil
    }

    /// Decides what to do with each replica. Call this method after each event, and at regular intervals.
    ///
    /// - Parameters:
    ///   - replicas: the primaries of which this node has complete replicas that are not promoted.
    ///   - doubtful: the primaries of which other nodes may have newer replicas. The death of such a primary does not
    ///     by itself justify an immediate promotion.
    package mutating func decide(replicas: [NodeID], doubtful: Set<NodeID> = [], now: NIODeadline) -> [Instruction] {
        self.clients = self.clients.filter { now - $0.value < Self.clientTime }
        for (primary, absence) in self.absences where now - absence.since > self.settings.absenceMax * 2 {
            if self.promoted[primary] == nil, !replicas.contains(primary) { self.absences[primary] = nil }
        }
        var instructions: [Instruction] = []
        for primary in self.promoted.keys.sorted() where self.promoted[primary] != .closing {
            guard let absence = self.absences[primary] else {
                self.promoted[primary] = .closing
                instructions.append(.close(primary))
                continue
            }
            if self.promoted[primary] != .settling, self.isDead(absence, now, isDoubtful: doubtful.contains(primary)) {
                self.promoted[primary] = .settling
                instructions.append(.settle(primary))
            } else if self.promoted[primary] == .promoted {
                self.promoted[primary] = .adopting
                instructions.append(.adopt(primary))
            }
        }
        for primary in replicas.sorted() where self.promoted[primary] == nil {
            // The replica was found at startup. Its primary is absent, but may still appear.
            if self.absences[primary] == nil, self.members[primary.name] == nil {
                self.onPeerLost(primary, isDead: false, now: now)
                self.absences[primary]?.isPresumed = true
            }
            guard let absence = self.absences[primary] else { continue }
            let isDead = self.isDead(absence, now, isDoubtful: doubtful.contains(primary))
            let early: TimeAmount = doubtful.contains(primary) ? self.settings.doubtTime : self.settings.proofTime
            let timeout: TimeAmount = absence.isPresumed ? self.settings.startupTimeout : early
            guard isDead || absence.isWanted || now - absence.since >= timeout else { continue }
            self.promoted[primary] = isDead ? .settling : .promoted
            instructions.append(.promote(primary, isPrimaryDead: isDead))
        }
        return instructions
    }

    private func isDead(_ absence: AbsentPrimary, _ now: NIODeadline, isDoubtful: Bool) -> Bool {
        absence.isDead && !isDoubtful || now - absence.since >= self.settings.absenceMax
    }

    /// Describes the first violated invariant. It is meaningful only after `decide`.
    package var violatedInvariant: String? {
        for (primary, state) in self.promoted where state != .closing && self.absences[primary] == nil {
            return "the replica of \(primary.name) is promoted although its primary is present"
        }
        for primary in self.absences.keys where self.members[primary.name] == primary.epoch {
            return "\(primary.name) is both a member and absent"
        }
        return nil
    }
}
