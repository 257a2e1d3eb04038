import DunlinClusterCore
import LocalBroker
import NIOCore

/// Decides what happens to the messages that this node holds for absent members, once their sessions are elsewhere.
///
/// When a member is declared dead, `LinkHub.absentPeers` keeps an `AbsentPeer` for it. Its `sender` is the *backlog*:
/// the unacknowledged messages, and new ones for the member's persistent sessions, which the broker collects in its
/// `outlet`. `AbsentPeerState` records who else has these messages. An entry with a `primary` belongs to a promoted
/// replica instead of a member.
///
/// Normally the member's promoted replica *inherits* the backlog (`FailoverCoordinator+promotedReplicas.swift`).
/// Without proof of death, this node also keeps a copy. Once other nodes have taken over (*adopted*) the member's
/// sessions, that copy is *redundant*. It keeps growing, so that a member that was only partitioned receives its
/// messages in order, but it excludes the adopted sessions' share groups, and no acknowledgement depends on it.
///
/// This type handles the backlogs that no promoted replica has received. They are *redirected*: the outbox routes a
/// copy to all nodes, where only the member's former sessions accept it. Sessions drop duplicates by message identity,
/// so a needless redirection is harmless. Messages for share groups (*shares*) are different, because only one member
/// of a group may receive each. Most were *reassigned* to other group members when their node was declared dead. Those
/// that are still in the backlog follow once no promoted replica is expected to take them.
///
/// `onHeartbeat` looks for these cases, once all links are in sync:
///
/// - This node missed a completed failover. The backlog is redirected, its shares are reassigned, and it becomes
///   redundant.
/// - A failover may have been forgotten, because a node without a data directory, or of release 0.4.0, loses that
///   record when it restarts. After meeting a new or restarted member, this node waits `returnGracePeriod` and then
///   redirects the backlogs of the members that are still unreachable. It keeps them too, with their shares, in case
///   the members return.
/// - A peer reports that an unreachable member had left gracefully, or the roster releases a member without a failover
///   that this node knows of. Unless the member returns within `returnGracePeriod`, its shares are reassigned. This
///   includes unconfirmed QoS 2 messages, which a group member may already have received. While the outbox has gaps, a
///   released member keeps its groups' routes, because their members may be unreachable; the messages that these routes
///   collect are reassigned afterwards.
/// - A member has restarted without its sessions, and its *orphaned* backlog has found no promoted replica. The shares
///   are reassigned.
/// - A promoted replica died during its failover. Its own backlog is redirected once its primary and its host are back,
///   no member is unreachable and no failover is pending. Otherwise that backlog expires after
///   `LinkConfiguration.absenceGrace`.
///
/// Owned by the link loop.
final class FailoverBacklogs {
    /// How long this node waits for the other members to reappear after a network partition, so that they can receive
    /// their backlogs in order.
    private static let returnGracePeriod: TimeAmount = .seconds(2)

    private unowned let failover: FailoverCoordinator
    private var hub: LinkHub { self.failover.hub }
    /// Unreachable members whose failover may have been forgotten, and when their backlogs are redirected.
    private var possibleFailovers: [NodeID: NIODeadline] = [:]
    /// Absent members that are released or reported to have left, and when their share group records are reassigned.
    private var missedDepartures: [NodeID: NIODeadline] = [:]
    /// Passes records to the outbox.
    private let onRedirect: (ByteBuffer, _ primary: NodeID, _ isOrphaned: Bool) -> Void
    private var unsafeCounted: UInt64 = 0

    init(_ failover: FailoverCoordinator, onRedirect: @escaping (ByteBuffer, NodeID, Bool) -> Void) {
        self.failover = failover
        self.onRedirect = onRedirect
    }

    /// Whether no backlog is about to be handed to another node.
    var isIdle: Bool {
        self.hub.absentPeers.values.allSatisfy { $0.outlet?.awaitedUntil == nil }
    }

    func onHeartbeat() {
        self.countUnsafe()
        self.limitRedundantBacklogs()
        guard self.hub.isInSync else { return }
        for (name, absent) in self.hub.absentPeers
        where absent.primary == nil && !absent.state.isAdopted && absent.outlet != nil {
            let primary: NodeID = NodeID(name: name, epoch: absent.epoch)
            guard self.failover.hasFailedOver(primary), !self.failover.core.expectsPromotion(of: primary) else {
                continue
            }
            self.hub.collect(forAbsent: name)
            self.redirect(self.hub.absentPeers[name]?.sender, of: primary)
            RecoveryBranch.missedFailoverRedirected.mark()
            let shares: ByteBuffer = self.makeRedundant(name)
            if shares.readableBytes > 0 { self.hub.host.redispatch(shares) }
        }
        self.redirectForPossibleFailovers()
        self.reassignSharesOfDeparted()
        self.reassignSharesOfOrphans()
        self.retireDeadPromotedReplicas()
    }

    // MARK: Interrupted failovers

    /// Redirects the backlogs of promoted replicas that ended without completing their failover and will not return.
    private func retireDeadPromotedReplicas() {
        // Wait until this node has routes to every node that may have the promoted replicas' sessions.
        guard !self.failover.hasUnresponsiveMembers, self.failover.core.promotedReplicaRecords.isEmpty,
            self.failover.routesToAllSessions
        else { return }
        for (name, absent) in self.hub.absentPeers where absent.state.isDead {
            guard let outlet = absent.outlet, outlet.awaitedUntil == nil,
                let primary = absent.primary
                    ?? self.failover.promotedReplicas.first(where: { $1.notice.node.name == name })?.key,
                !self.mayBePromotedAgain(name, of: primary)
            else { continue }
            self.hub.collect(forAbsent: name)
            self.hub.absentPeers[name]?.outlet = nil
            self.hub.absentPeers[name]?.routes = []
            self.hub.absentPeers[name]?.state.onRedirected()
            RecoveryBranch.interruptedFailoverRedirected.mark()
            self.hub.detach(outlet)
            guard var sender = self.hub.absentPeers[name]?.sender else { continue }
            self.redirect(sender, of: primary, isOrphaned: true)
            let shares: ByteBuffer = self.hub.takeShares(of: &sender, all: true)
            self.hub.absentPeers[name]?.sender = sender
            if shares.readableBytes > 0 { self.hub.host.redispatch(shares) }
        }
    }

    /// Whether a dead promoted replica may return. False once the primary and the replica's host are both back, and no
    /// member reports a replica of that process.
    private func mayBePromotedAgain(_ promotedReplica: String, of primary: NodeID) -> Bool {
        let peers: [String] = self.hub.peers.values.filter(\.hasAnnouncedState).map(\.name)
        let present: [String] = peers + [self.hub.configuration.name]
        guard present.contains(primary.name),
            present.contains(where: { PromotedReplica.isHosted(promotedReplica, by: $0) })
        else {
            return true
        }
        return self.failover.core.expectsPromotion(of: primary)
    }

    // MARK: Redundant backlogs

    /// Marks the member's backlog as redundant, because other nodes have adopted its sessions.
    ///
    /// - Returns: the backlog's messages for the share groups of those sessions. Only one member may receive each.
    @discardableResult
    func makeRedundant(_ name: String) -> ByteBuffer {
        guard var absent = self.hub.absentPeers[name] else { return ByteBuffer() }
        let unreplicated: [TableChange] = absent.unreplicatedShares
        let groups: Set<[UInt8]> = Set(absent.routes.lazy.filter(\.isShared).map(\.filter)).subtracting(
            unreplicated.map(\.filter)
        )
        // The sender validated these records when it queued them.
        let shares: ByteBuffer? = try? absent.sender?.takeShares(all: true) { MessageRecord.names(anyOf: groups, $0) }
        // Keep the share groups' routes if the replica may be stale and there is no durable outbox. Such a replica may
        // have lacked a group's only member, whose messages must then wait in this backlog.
        if self.failover.core.failoverRecords[name]?.mayBeStale != true || self.failover.outbox?.isDurable == true {
            absent.routes = absent.routes.filter { !$0.isShared } + unreplicated
        }
        absent.state.onAdopted()
        self.hub.absentPeers[name] = absent
        if let outlet = absent.outlet {
            outlet.awaitedUntil = nil
            outlet.isRedundant = true
            outlet.onPending = { [weak hub] in hub?.collect(forAbsent: name) }
            self.hub.host.setAbsent(outlet, true)
            self.hub.host.replaceRoutes(absent.routes, of: outlet)
        }
        return shares ?? ByteBuffer()
    }

    /// Limits all redundant backlogs together to the memory of one link, however many hosts have been replaced.
    private func limitRedundantBacklogs() {
        var bytes: Int = 0
        for (name, absent) in self.hub.absentPeers.filter(\.value.state.isDelivered).sorted(by: {
            $0.value.until > $1.value.until
        }) {
            bytes += absent.sender?.bytes ?? 0
            if bytes > self.hub.configuration.sender.bytesMax { self.hub.forgetPermanently(name, absent) }
        }
    }

    // MARK: Redirection

    /// Delivers a copy of a backlog to the sessions that used to be at `primary`.
    func redirect(_ sender: LinkSender?, of primary: NodeID, isOrphaned: Bool = false) {
        guard let sender else { return }
        for records in sender.heldRecords {
            self.onRedirect(records, primary, isOrphaned)
        }
    }

    /// A peer has started without this node's knowledge. It may have forgotten a completed failover, and so may have
    /// sessions of unreachable members without being able to report that.
    func onUnknownProcess() {
        guard self.failover.broker?.isReconciling == true else { return }
        for (name, absent) in self.hub.absentPeers where absent.isUnresponsive && !absent.state.isAdopted {
            self.possibleFailovers[NodeID(name: name, epoch: absent.epoch)] = self.hub.loop.now + Self.returnGracePeriod
        }
    }

    /// Redirects the backlogs of members whose failover may have been forgotten. The backlogs do not become redundant,
    /// because the members may still have their sessions.
    private func redirectForPossibleFailovers() {
        let now: NIODeadline = self.hub.loop.now
        let due: [NodeID] = self.possibleFailovers.filter { $0.value <= now }.keys.sorted()
        for primary in due where !self.failover.core.expectsPromotion(of: primary) {
            self.possibleFailovers[primary] = nil
            guard let absent = self.hub.absentPeers[primary.name], absent.epoch == primary.epoch,
                !absent.state.isAdopted
            else {
                continue
            }
            self.hub.collect(forAbsent: primary.name)
            self.redirect(self.hub.absentPeers[primary.name]?.sender, of: primary)
            RecoveryBranch.possibleFailoverRedirected.mark()
        }
    }

    /// A peer saw the member leave, and has restarted since.
    func onMissedDeparture(of name: String) {
        guard let absent = self.hub.absentPeers[name], absent.isUnresponsive, !absent.state.isAdopted else { return }
        self.missedDepartures[NodeID(name: name, epoch: absent.epoch)] = self.hub.loop.now + Self.returnGracePeriod
    }

    /// Whether the member is released, and its backlog may have share group messages that are due to be reassigned.
    func hasStrandedShares(_ name: String) -> Bool {
        guard let absent = self.hub.absentPeers[name], absent.primary == nil, absent.outlet != nil,
            !absent.state.isAdopted, let entry: RosterEntry = self.failover.core.members.roster[name],
            entry.state == .released, entry.node.epoch >= absent.epoch, absent.routes.contains(where: \.isShared)
        else { return false }
        return !absent.hasReassignedShares || !self.hasGaps
    }

    private var hasGaps: Bool { self.failover.outbox?.members.gaps.isEmpty == false }

    /// Reassigns the share group messages of members that are released or reported to have left. This includes
    /// transmitted QoS 2 records, which stay in the backlog of a member that is merely unreachable.
    private func reassignSharesOfDeparted() {
        let now: NIODeadline = self.hub.loop.now
        for (name, absent) in self.hub.absentPeers where self.hasStrandedShares(name) {
            let primary = NodeID(name: name, epoch: absent.epoch)
            self.missedDepartures[primary] = self.missedDepartures[primary] ?? now + Self.returnGracePeriod
        }
        for (primary, due) in self.missedDepartures.sorted(by: { $0.key < $1.key }) {
            guard let absent = self.hub.absentPeers[primary.name], absent.epoch == primary.epoch,
                !absent.state.isAdopted
            else {
                self.missedDepartures[primary] = nil
                continue
            }
            guard due <= now, !self.failover.core.expectsPromotion(of: primary) else { continue }
            self.missedDepartures[primary] = nil
            if self.hasStrandedShares(primary.name), let outlet: PeerOutlet = absent.outlet {
                let routes: [TableChange] = self.hasGaps ? absent.routes : absent.routes.filter { !$0.isShared }
                self.hub.absentPeers[primary.name]?.routes = routes
                self.hub.absentPeers[primary.name]?.hasReassignedShares = true
                self.hub.host.replaceRoutes(routes, of: outlet)
            }
            self.hub.collect(forAbsent: primary.name)
            guard var sender = self.hub.absentPeers[primary.name]?.sender else { continue }
            RecoveryBranch.jobsOfDepartedMemberReassigned.mark()
            let shares: ByteBuffer = self.hub.takeShares(of: &sender, all: true)
            self.hub.absentPeers[primary.name]?.sender = sender
            if shares.readableBytes > 0 { self.hub.host.redispatch(shares) }
        }
    }

    /// Reassigns the share group messages in orphaned backlogs that no promoted replica will inherit, because the
    /// restarted member's failover is over or no node has a replica of that member.
    private func reassignSharesOfOrphans() {
        let core: FailoverCore = self.failover.core
        for (primary, var orphan) in self.failover.orphaned.sorted(by: { $0.key < $1.key }) {
            let age: TimeAmount = FailoverCoordinator.orphanTime - (orphan.until - self.hub.loop.now)
            guard core.isRecovered(primary) || age >= Self.returnGracePeriod && self.failover.unreportedMembers.isEmpty,
                !core.expectsPromotion(of: primary), core.promotedReplicaRecords[primary] == nil,
                let outlet: PeerOutlet = orphan.outlet, var sender: LinkSender = orphan.sender,
                orphan.routes.contains(where: \.isShared)
            else { continue }
            let shares: ByteBuffer = self.hub.takeShares(of: &sender, all: true)
            outlet.backing?.exclude(shares: shares)
            RecoveryBranch.jobsOfRestartedMemberReassigned.mark()
            orphan.sender = sender
            orphan.routes.removeAll(where: \.isShared)
            self.failover.orphaned[primary] = orphan
            self.hub.host.replaceRoutes(orphan.routes, of: outlet)
            if shares.readableBytes > 0 { self.hub.host.redispatch(shares) }
        }
    }

    // MARK: Statistics

    /// Acknowledged messages for other nodes' persistent sessions that are only in this node's memory.
    var unsafeMessages: Int {
        guard self.failover.outbox?.isDurable != true else { return 0 }
        let overdue: UInt64 = self.hub.peers.values.reduce(0) { $0 + $1.outlet.overdueCount }
        return Int(clamping: self.hub.absentPeers.values.reduce(overdue) { $0 + $1.unsafeMessages })
    }

    /// The total number of `unsafeMessages` for dead members since this node started. The broker counts the messages
    /// that became unsafe through a timeout.
    var unsafeTotal: UInt64 {
        self.countUnsafe()
        return self.unsafeCounted
    }

    /// Adds new unsafe messages to the total. Call it before a backlog is handed over.
    func countUnsafe() {
        guard self.failover.outbox?.isDurable != true else { return }
        for (name, absent) in self.hub.absentPeers where absent.unsafeMessages > absent.unsafeCounted {
            self.unsafeCounted += absent.unsafeMessages - absent.unsafeCounted
            self.hub.absentPeers[name]?.unsafeCounted = absent.unsafeMessages
        }
    }
}

@available(*, unavailable)
extension FailoverBacklogs: Sendable {}

extension AbsentPeer {
    /// Routes for the share groups whose members subscribed too late to be in the replica. The routes have no member
    /// count, so that members on any other node are preferred.
    var unreplicatedShares: [TableChange] {
        self.routes.filter { $0.isShared && self.replicatedGroups?.contains($0.filter) == false }.map {
            TableChange(filter: $0.filter, interest: $0.interest)
        }
    }

    fileprivate var unsafeMessages: UInt64 {
        guard !self.state.isAdopted, let outlet, outlet.awaitedUntil == nil, let sender else { return 0 }
        return sender.taken - sender.finished
    }
}
