import DunlinClusterCore
import LocalBroker
import NIOCore
import Support

/// Follows the cluster's failovers on behalf of one node's links: connects them to promoted replicas, and tells the
/// broker when sessions may have second copies. `FailoverCore` decides, and `PromotionShell` promotes this node's own
/// replicas.
///
/// Owned by the link loop.
final class FailoverCoordinator {
    /// How long publishers wait for a promotion that a reachable member is expected to make.
    private static let promotionTimeout: TimeAmount = .seconds(5)
    private static let mergeTimeout: TimeAmount = .seconds(5)
    /// How long publishers wait for the promoted replica of a member with several replicas.
    static let promotedReplicaTimeout = TimeAmount.seconds(2)

    unowned let hub: LinkHub
    weak var observer: (any FailoverObserver)?
    var core: FailoverCore = FailoverCore()
    weak var broker: Broker?
    /// Holds the replicas of other nodes; nil if this node takes none.
    var hostedReplicas: HostedReplicas?
    var promotions: PromotionShell?
    private(set) lazy var backlogs: FailoverBacklogs = FailoverBacklogs(self) { [unowned self] in
        self.outbox?.redirect(OutboxRecords.redirectable($0), of: $1, isOrphaned: $2)
    }
    private(set) lazy var members: MemberKeeper = MemberKeeper(self, onPeerForgot: self.onPeerForgot)
    private let onPeerForgot: (_ member: String) -> Void
    private lazy var volumes = VolumeReporter(self)
    /// Nil without a broker.
    private(set) var outbox: OutboxCoordinator?
    /// Set if this node is a promoted replica itself.
    var replacedPrimary: NodeID?
    /// The backlogs of dead processes whose nodes have restarted without their sessions.
    var orphaned: [NodeID: AbsentPeer] = [:]
    /// Set while a restarted node waits to learn whether its sessions were adopted.
    var startupCheck: StartupFailoverCheck?
    /// Set if another node has adopted this node's stored sessions.
    var adoptionNotice: AdoptionNotice?
    /// Whether this node, or the host of this promoted replica, wants more than one replica.
    var wantsSeveralReplicas: Bool = false
    /// Nil without replicas.
    weak var replication: ReplicationShell?
    private var nextSweep: NIODeadline
    /// The boot epochs of processes that are proven dead, and when their postponed wills are released.
    private var provenDeaths: [UInt64: NIODeadline] = [:]
    /// The members that were absent when a peer returned from a network partition. That peer may have adopted their
    /// sessions while they were still running on this side, so its replicas count as stale.
    var absentAtPartitionEnd: Set<String> = []
    /// The time by which any duplicate sessions that the latest link has revealed must have been merged.
    private var mergeDeadline: NIODeadline = .distantFuture

    /// Installs the coordinator as a delegate of the hub, which retains it.
    init(_ hub: LinkHub, onPeerForgot: @escaping (_ member: String) -> Void) {
        self.hub = hub
        self.onPeerForgot = onPeerForgot
        self.nextSweep = hub.loop.now + FailoverCore.recoveryTime
        hub.admission = self
        hub.lifecycle = self
        hub.routePolicy = self
    }

    var promotedReplicas: [NodeID: KnownPromotion] { self.core.promotedReplicas }

    var isMerging: Bool { self.observer?.isMerging == true }

    func startedEmpty(_ name: String) -> Bool { self.replication?.startedEmpty(name) == true }

    func replicaCount(_ name: String) -> Int { self.replication?.replicaCount(of: name) ?? 0 }

    func hasReplicas(_ name: String) -> Bool { self.replicaCount(name) > 0 }

    func hasSeveralReplicas(_ name: String) -> Bool { self.replicaCount(name) > 1 }

    func hasFailedOver(_ primary: NodeID) -> Bool { self.core.isRecovered(primary) }

    /// Whether this node should have a replica and none is in sync.
    func lacksReplicaNode() -> Bool { self.replication?.status?.replicaNodes.contains(where: \.isInSync) == false }

    var missingReplicas: Int {
        self.replication?.status.map { max(0, $0.wanted - $0.replicaNodes.count(where: \.isInSync)) } ?? 0
    }

    // MARK: Events

    /// Restores the stored state at startup. Members from before the restart count as absent until they are linked.
    func onStart(of broker: Broker) {
        self.members.restore(broker.storedMemberRecords, known: broker.storedMembers)
        let outbox = OutboxCoordinator(self, broker: broker)
        outbox.restore()
        self.outbox = outbox
        self.core.hasHadReplica = broker.hadReplicas
        let stored: [AbsentMember] = broker.storedMembers.map {
            AbsentMember(name: $0.name, ageSeconds: 0, hasLeft: $0.hasLeft)
        }
        if stored.contains(where: { $0.name != self.hub.configuration.name }) { broker.notePreviousPeers() }
        self.onAbsences(stored, isPresumed: true)
    }

    func onAbsences(_ members: [AbsentMember], isPresumed: Bool = false) {
        let hub: LinkHub = self.hub
        let absent: [AbsentMember] = members.filter { $0.name != hub.configuration.name && hub.peers[$0.name] == nil }
        self.core.learn(absent, isPresumed: isPresumed, now: hub.loop.now)
        for member in absent where member.hasLeft && member.ageSeconds == AbsentMember.unknownAge {
            self.backlogs.onMissedDeparture(of: member.name)
        }
        self.updateCondition()
    }

    func onLinkUp(_ name: String) {
        guard !self.isPromotedReplica(name) else { return }
        self.core.members.onLinkUp(name)
        self.mergeDeadline = self.hub.loop.now + Self.mergeTimeout
        self.members.sendRetired(to: name)
        self.outbox?.onLinkUp(name)
        self.members.send(self.core.members.register, to: [name])
    }

    /// A peer has been declared dead, has left, or has restarted.
    ///
    /// - Returns: until when publishers wait for a promoted replica to take its place; nil if they do not wait.
    func onUnlinked(_ peer: LinkPeer) -> NIODeadline? {
        let now: NIODeadline = self.hub.loop.now
        self.outbox?.onUnlinked(peer)
        if peer.outgoing.primary == nil, !self.isPromotedReplica(peer.name) {
            self.broker?.onMemberLost(peer.name, epoch: peer.epoch, isOnly: !self.core.members.hasRecentAbsence)
            self.core.onAbsent(peer.name, now: now)
        }
        self.onDisturbance()
        for (name, absent) in self.hub.absentPeers where absent.primary == nil && !self.hasSeveralReplicas(name) {
            // The peer may have held this member's replica.
            guard absent.outlet?.awaitedUntil != nil,
                !self.core.expectsPromotion(of: NodeID(name: name, epoch: absent.epoch))
            else { continue }
            absent.outlet?.awaitedUntil = now
        }
        if self.core.expectsPromotion(of: peer.process) {
            return now + Self.promotionTimeout
        }
        return self.hasSeveralReplicas(peer.outgoing.primary?.name ?? peer.name)
            ? now + Self.promotedReplicaTimeout : nil
    }

    /// A process is proven dead. It may have ended long ago behind a partition, and its clients may be connected again.
    /// Their provisional sessions must therefore be merged before any postponed will is released.
    func onProvenDead(_ node: NodeID) {
        guard !self.isPromotedReplica(node.name) else { return }
        self.provenDeaths[node.epoch] = self.hub.loop.now + Self.mergeTimeout
    }

    /// Records proof of death for a member that was declared dead earlier.
    func confirmDeath(of node: NodeID) {
        guard let absent = self.hub.absentPeers[node.name], absent.epoch == node.epoch, !absent.state.isDead else {
            return
        }
        self.hub.absentPeers[node.name]?.state.onProvenDead()
        self.onProvenDead(node)
        self.hub.observer?.memberLost(node.name)
        self.losePromotedReplicas(at: node.name)
    }

    /// Makes sessions keep ledgers. Call it before anything is acknowledged that a second copy might lack.
    func onDisturbance() {
        self.core.onDisturbance(now: self.hub.loop.now)
        self.updateCondition()
    }

    /// Tells `FailoverCore` whether this node has an in-sync replica. Call it before clients are accepted, and then
    /// regularly.
    func checkReplication(now: NIODeadline) {
        if let status = self.replication?.status {
            self.core.onReplication(isInSync: status.replicaNodes.contains(where: \.isInSync), now: now)
        }
    }

    /// Tells the broker whether sessions may have second copies.
    func updateCondition() {
        // After a restart, only the outbox knows of members that have not returned.
        let lacksMembers: Bool = self.outbox?.members.missing.contains { !self.core.isRecovered($0) } == true
        self.broker?.setClusterCondition(
            isHealthy: self.core.isHealthy(at: self.hub.loop.now),
            hasUnreachableMembers: self.hasUnresponsiveMembers || lacksMembers,
            retainsHistory: self.core.members.expectsReturn(isPeer: self.hub.isPeer)
        )
        self.members.update()
    }

    func onHeartbeat(now: NIODeadline) {
        for (primary, peer) in self.orphaned where peer.until <= now {
            self.orphaned[primary] = nil
            self.hub.discard(peer, of: primary.name)
        }
        self.broker?.setPeerDates(leads: self.hub.peers.values.compactMap(\.clock.wallLead))
        self.volumes.update()
        self.members.onHeartbeat()
        self.hostedReplicas?.onHeartbeat()
        if let broker: Broker = self.broker {
            broker.setAdoptableSessions(self.hostedReplicas?.adoptableSessions { broker.sessionSample } ?? 0)
        }
        self.backlogs.onHeartbeat()
        self.outbox?.review()
        for (epoch, due) in self.provenDeaths where due <= now && !self.isMerging {
            self.provenDeaths[epoch] = nil
            self.broker?.onProvenDead(bootEpoch: epoch)
        }
        if self.mergeDeadline <= now, self.replacedPrimary == nil,
            !self.core.members.expectsReturn(isPeer: self.hub.isPeer), !self.isMerging
        {
            self.mergeDeadline = .distantFuture
            let epochs: [UInt64] = self.hub.peers.values.map(\.epoch) + [self.hub.configuration.epoch]
            self.broker?.onAllMembersPresent(bootEpochs: Set(epochs))
        }
        self.checkReplication(now: now)
        // Until an outage is noticed, acknowledgements are recorded only in memory.
        if self.hub.peers.values.contains(where: \.outgoing.hasMissedHeartbeat) { self.core.onDisturbance(now: now) }
        let isBusy: Bool = self.isMerging || self.observer?.isAdopting == true || self.observer?.isForwarding == true
        self.core.onTime(now, isSettled: self.hub.peers.values.allSatisfy(\.isInSync) && !isBusy)
        let isHealthy: Bool = self.core.isHealthy(at: now)
        self.updateCondition()
        guard now >= self.nextSweep else { return }
        self.nextSweep = now + FailoverCore.recoveryTime
        self.broker?.sweepLedgers(isHealthy: isHealthy)
        guard isHealthy else { return }
        self.core.promotedReplicas = self.core.promotedReplicas.filter {
            !$1.isOver || self.hub.absentPeers[$1.notice.node.name] != nil
        }
    }

    // MARK: Operator actions

    /// The operator states that a host will not return.
    func forget(_ name: String) {
        guard self.hub.peers[name] == nil, !self.isPromotedReplica(name) else { return }
        self.core.members.onForgotten(name)
        self.members.update()
        self.promotions?.onForgotten(name)
        self.outbox?.forget(name)
        if let failoverRecord = self.core.failoverRecords[name] {
            self.broker?.onProvenDead(bootEpoch: failoverRecord.epoch)
        }
        guard let absent = self.hub.absentPeers[name] else { return }
        self.confirmDeath(of: NodeID(name: name, epoch: absent.epoch))
        // A replica that is being promoted right now still needs the backlog.
        let isNeeded: Bool = !absent.state.isAdopted && self.hasReplicas(name)
        self.hub.absentPeers[name]?.until = self.hub.loop.now + (isNeeded ? Self.promotionTimeout : .zero)
    }

    /// Whether messages published here reach the sessions of nodes that have just failed.
    var routesToAllSessions: Bool {
        let hub: LinkHub = self.hub
        let hasHeardAll: Bool = self.unreportedPeers.allSatisfy { peer in
            hub.peers[peer.name]?.outgoing.phase != .up || !self.hasReplicas(peer.name)
        }
        let reachesOwnSessions: Bool = self.promotedReplicas.allSatisfy {
            $0.name != hub.configuration.name || $1.isOver || hub.peers[$1.notice.node.name]?.table.isComplete == true
        }
        return hasHeardAll && reachesOwnSessions && self.promotedReplicasWithoutTables.isEmpty
            && self.core.knowsReplicatedSessions {
                $0 == hub.configuration.name || hub.peers[$0]?.table.isComplete == true
            }
    }

    /// The promoted replicas that are peers, but whose subscription tables have not arrived. Until then, the outbox covers
    /// their sessions only if this node has a data directory, and does not cover their share groups.
    var promotedReplicasWithoutTables: Set<NodeID> {
        let nodes: [NodeID] = self.promotedReplicas.values.filter { !$0.isOver }.map(\.notice.node)
        // Check `isTableCurrent`, because a table that has not begun to arrive also counts as complete.
        return Set(nodes).filter { (node: NodeID) -> Bool in
            guard let peer: LinkPeer = self.hub.peers[node.name] else { return false }
            return peer.incoming?.isTableCurrent != true
        }
    }

    /// Sends a heartbeat to every peer, so that `canLeave` can tell which of them respond.
    func probePeers() {
        for peer in self.hub.peers.values { peer.outgoing.onHeartbeat(now: self.hub.loop.now) }
    }

    /// Whether this node holds no replica or backlog that a failover needs, now or as soon as a peer is declared dead.
    func canLeave(probedAt time: NIODeadline) -> Bool {
        let haveResponded: Bool = self.hub.peers.values.allSatisfy { peer in
            !self.hasReplicas(peer.name) || peer.outgoing.phase == .up && peer.outgoing.lastHeard > time
        }
        return haveResponded && self.backlogs.isIdle && self.outbox?.isIdle != false
            && self.promotions?.hasSessionsToAdopt != true
    }
}

@available(*, unavailable)
extension FailoverCoordinator: Sendable {}
