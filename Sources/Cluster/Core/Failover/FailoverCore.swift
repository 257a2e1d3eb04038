import DunlinClusterTypes
package import NIOCore

/// What one node knows about the failovers in its cluster, and the decisions that follow from it.
///
/// Every node follows every failover, because its backlog for the failed primary must reach the right promoted replica.
/// A failover passes through three properties:
///
/// 1. `heldReplicas`: a member has announced that it would promote the primary's replica. Publishers wait for that.
/// 2. `promotedReplicas`: the host has announced the promotion. `admit` chooses among several in the same way on every
///    node.
/// 3. `failoverRecords`: the sessions have been handed over. The record tells a restarted primary to discard its
///    sessions, and makes older replicas outdated.
///
/// A failover, a failed member (`MemberTable`) or a replica that is out of sync is a *disturbance*: it can leave a
/// session with two copies. Sessions keep ledgers until the cluster is *healthy* again.
///
/// A value without I/O or clock. `FailoverCoordinator` drives it.
package struct FailoverCore: Sendable {
    /// What to do about a newly announced promoted replica.
    package enum Admission: Sendable {
        case accept
        /// The new promoted replica supersedes the given one, which belongs to the same primary.
        case replace(KnownPromotion)
        /// Another promoted replica is preferred. The new one is used only if the preferred one fails.
        case standBy
        /// The primary's sessions were already recovered from a replica that was at least as recent.
        case outdated
    }

    /// How many completed failovers are remembered.
    private static let failoverRecordsMax: Int = 1_000
    /// How long the cluster must be undisturbed to count as healthy. Sessions are merged within this time.
    package static let recoveryTime: TimeAmount = .minutes(1)

    /// Promoted replicas, by primary.
    package var promotedReplicas: [NodeID: KnownPromotion] = [:]
    /// Outdated promoted replicas whose hosts have not been told yet, by host.
    package var outdatedPromotedReplicas: [String: Set<NodeID>] = [:]
    /// The last completed failover of each node, by name.
    package var failoverRecords: [String: LinkHello.FailoverRecord] = [:]
    /// The order in which each member's processes ran, by member name. An order is recorded only if the boot epochs of
    /// the processes do not show it.
    package var processOrders: [String: ProcessOrder] = [:]
    /// The node that completed each failover in `failoverRecords`, if this node observed the completion.
    package private(set) var adopters: [String: String] = [:]
    /// The replicas that this node is about to promote. In a promoted replica, this instead lists every replica that
    /// its host knows to be promoted.
    package var promoting: [NodeID: LinkHello.FailoverRecord] = [:]
    /// The primaries whose replicas each reachable member would promote, by member.
    package var heldReplicas: [String: [NodeID]] = [:]
    package var members: MemberTable = MemberTable()
    /// Another node may hold a replica of this node, made by the current process or an earlier one.
    package var hasHadReplica: Bool = false
    private var disturbedUntil: NIODeadline = .distantPast

    package init() {}

    // MARK: Promoted replicas

    package mutating func admit(_ notice: PromotionNotice, at host: String, hasSeveralReplicas: Bool) -> Admission {
        guard !self.isRecovered(notice.primary, through: notice.batch) else {
            self.outdatedPromotedReplicas[host, default: []].insert(notice.node)
            RecoveryBranch.outdatedPromotionDismissed.mark()
            return .outdated
        }
        // Discard any earlier record, because an isolated node may have completed a failover from an older replica.
        self.failoverRecords[notice.primary.name] = nil
        guard let other = self.promotedReplicas[notice.primary], other.notice.node != notice.node else {
            return .accept
        }
        // With several replicas, prefer the one whose host has proof of the primary's death. Batch numbers matter less,
        // because every in-sync replica has every acknowledged message.
        func rank(_ notice: PromotionNotice, _ host: String) -> (Int, UInt64, String) {
            (notice.isPrimaryDead && hasSeveralReplicas ? 1 : 0, notice.batch, host)
        }
        guard !other.isOver, other.host != host, rank(other.notice, other.host) > rank(notice, host) else {
            return .replace(other)
        }
        self.promotedReplicas[notice.primary]?.standby = (notice, host)
        RecoveryBranch.secondPromotionStandsBy.mark()
        return .standBy
    }

    /// Records a completed failover.
    ///
    /// - Returns: whether this is the first record of a failover of the process that `failoverRecord` names.
    @discardableResult
    package mutating func note(
        _ failoverRecord: LinkHello.FailoverRecord,
        of name: String,
        at host: String? = nil
    ) -> Bool {
        let known: LinkHello.FailoverRecord? = self.failoverRecords[name]
        guard
            known.map({
                self.rank(name, $0.epoch, $0.batch) <= self.rank(name, failoverRecord.epoch, failoverRecord.batch)
            })
                ?? true
        else { return false }
        if known != failoverRecord || host != nil { self.adopters[name] = host }
        self.failoverRecords[name] = failoverRecord
        if self.failoverRecords.count > Self.failoverRecordsMax,
            let oldest = self.failoverRecords.min(by: { $0.value.epoch < $1.value.epoch })
        {
            self.failoverRecords[oldest.key] = nil
            self.adopters[oldest.key] = nil
        }
        return known?.epoch != failoverRecord.epoch
    }

    /// Whether a completed failover has recovered everything that a primary had stored up to this batch.
    package func isRecovered(_ primary: NodeID, through batch: UInt64 = 0) -> Bool {
        guard let failoverRecord: LinkHello.FailoverRecord = self.failoverRecords[primary.name] else { return false }
        return self.rank(primary.name, failoverRecord.epoch, failoverRecord.batch)
            >= self.rank(primary.name, primary.epoch, batch)
    }

    /// Whether the member has switched to another data directory since `process` ran.
    package func isSuperseded(_ process: NodeID) -> Bool {
        self.processOrders[process.name]?.isSuperseded(process.epoch) == true
    }

    /// Whether a member's last failover recovered a data directory that the member no longer uses, and `process` is the
    /// last process known to have used that directory.
    package func hasAdoptedDirectory(of process: NodeID) -> Bool {
        if self.failoverRecords.contains(where: { NodeID(name: $0, epoch: $1.epoch).namesReplica(of: process) }) {
            return true
        }
        guard let epoch = self.failoverRecords[process.name]?.epoch else { return false }
        return self.isRecovered(process) && self.isSuperseded(NodeID(name: process.name, epoch: epoch))
    }

    private func rank(_ name: String, _ epoch: UInt64, _ batch: UInt64) -> (Int, UInt64, UInt64) {
        let (era, position): (Int, UInt64) = self.processOrders[name, default: ProcessOrder()].rank(epoch)
        return (era, position, batch)
    }

    /// The replicas that are promoted at any node, or about to be at this one.
    package var promotedReplicaRecords: [NodeID: LinkHello.FailoverRecord] {
        self.promotedReplicas.filter { !$0.value.isOver }.mapValues(\.notice.failoverRecord).merging(self.promoting) {
            $0.batch < $1.batch ? $1 : $0
        }
    }

    /// The primaries whose replicas are promoted, or are expected to be by a reachable member.
    package var pendingPromotions: Set<NodeID> {
        let expected: [NodeID] = self.heldReplicas.values.joined().filter { primary in
            self.members.isRecentlyAbsent(primary.name) && !self.isRecovered(primary)
        }
        return Set(self.promotedReplicaRecords.keys).union(expected)
    }

    /// The failover record to send to a node that has restarted.
    package func failoverRecord(of name: String, before epoch: UInt64) -> LinkHello.FailoverRecord? {
        (self.promotedReplicaRecords.filter { $0.key.name == name }.map(\.value)
            + (self.failoverRecords[name].map { [$0] } ?? []))
            .filter { $0.epoch < epoch && !self.isSuperseded(NodeID(name: name, epoch: $0.epoch)) }
            .max { ($0.epoch, $0.batch) < ($1.epoch, $1.batch) }
    }

    /// Whether a reachable member will promote the primary's replica as soon as it declares the primary dead.
    package func expectsPromotion(of primary: NodeID) -> Bool {
        self.heldReplicas.values.contains { $0.contains(primary) }
    }

    /// Whether this node knows the subscriptions of every session that a reachable member has in a replica.
    ///
    /// - Parameter hasTable: whether this node has the subscription table of the named node or promoted replica.
    package func knowsReplicatedSessions(hasTable: (String) -> Bool) -> Bool {
        self.heldReplicas.values.joined().allSatisfy { primary in
            if let known = self.promotedReplicas[primary], !known.isOver, hasTable(known.notice.node.name) {
                return true
            }
            return hasTable(primary.name) || self.isRecovered(primary)
        }
    }

    // MARK: Members

    package mutating func onAbsent(_ name: String, now: NIODeadline) {
        self.heldReplicas[name] = nil
        self.members.onAbsent(name, now: now)
    }

    /// Adds absences that this process has not observed itself.
    package mutating func learn(_ absent: [AbsentMember], isPresumed: Bool = false, now: NIODeadline) {
        for member in absent {
            let isAdded: Bool = self.members.learn(member, isPresumed: isPresumed, now: now)
            if isAdded, !member.hasLeft { self.onDisturbance(now: now) }
        }
    }

    // MARK: Health

    /// Something has happened that can leave a session with two copies.
    package mutating func onDisturbance(now: NIODeadline) {
        self.disturbedUntil = now + Self.recoveryTime
    }

    /// Counts a replica that is out of sync as a disturbance. A node that has never had a replica is exempt, because no
    /// stale replica of it can exist.
    package mutating func onReplication(isInSync: Bool, now: NIODeadline) {
        if isInSync {
            self.hasHadReplica = true
        } else if self.hasHadReplica {
            self.onDisturbance(now: now)
        }
    }

    /// - Parameter isSettled: all links and replicas are in sync, and no session is waiting to be merged.
    package mutating func onTime(_ now: NIODeadline, isSettled: Bool) {
        self.members.onTime(now)
        let isFailingOver: Bool = self.members.hasRecentFailure || !self.promotedReplicaRecords.isEmpty
        if isFailingOver || !isSettled && !self.isHealthy(at: now) { self.onDisturbance(now: now) }
    }

    package func isHealthy(at now: NIODeadline) -> Bool { now >= self.disturbedUntil }

    package var violatedInvariant: String? {
        for (primary, known) in self.promotedReplicas {
            if known.notice.primary != primary { return "a promoted replica is listed under another primary" }
            if let standby = known.standby,
                standby.notice.primary != primary || standby.notice.node == known.notice.node
            {
                return "the standby for \(primary.name) is not another replica of it"
            }
        }
        for (primary, failoverRecord) in self.promoting where failoverRecord.epoch != primary.epoch {
            return "the replica being promoted for \(primary.name) belongs to another process"
        }
        return self.failoverRecords.count <= Self.failoverRecordsMax ? nil : "too many failovers are remembered"
    }
}
