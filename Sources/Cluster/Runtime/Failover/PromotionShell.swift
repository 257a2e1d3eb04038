import DequeModule
import DunlinClusterCore
import LocalBroker
import NIOCore
import Support

/// Promotes this node's replicas of failed nodes, as `PromotionCore` decides, and announces them to the peers.
///
/// When a primary fails, its clients' sessions survive in a replica (see `ReplicaSet`). The replica node *promotes*
/// that replica by starting a second broker from it, within its own process, and is then its *host*. The *promoted
/// replica* (`PromotedReplica`) has a name, a boot epoch and a link port like any node, but takes no part in gossip,
/// and no client connects to it. Ordinary migrations move its sessions away. The host *adopts* those that no client
/// claims.
///
/// ```text
/// peers                    promoted replica               host
///   │◀── promotedReplica ────────────────────────────────────│  on all current links, and on each new one
///   │── the primary's backlog ───▶│                             its hello response says where to resume
///   │◀── wills, barrier ──────────│                             see `WillBarrierCore`
///   │── claims ──────────────────▶│                             as clients reconnect
///   │                             │── offers, outbox ───────▶│  the remaining sessions
///   │◀── promotionEnded ─────────────────────────────────────│  the failover is recorded, the replica deleted
/// ```
///
/// The invariant: each acknowledged message is either in the replica or still in its sender's backlog. The replica
/// includes the primary's position in each peer's stream, so peers treat the promoted replica as the restarted primary
/// and continue those streams. This does not hold for a replica that may be stale (`mayBeStale`). Peers then open new
/// streams to it, and redirect the primary's backlog (`FailoverBacklogs`).
///
/// Unless the primary counts as dead (`PromotionCore`), its sessions are *provisional*: their wills and expiry are
/// postponed, and in a merge they yield to any copy that is not provisional. Adoption then also waits until all members
/// have linked with the promoted replica, for at most 5 s.
///
/// Each node announces which replicas it would promote (`heldReplicas`). Peers use this to make publishers wait for an
/// expected promotion, and to delay their own startup until they know the sessions' subscriptions.
///
/// Failures:
/// - The primary reappears with the same boot epoch. The promoted replica stops. If it has stored messages, it may hold
///   their only copy, so it is *detached* and promoted again under a derived primary name. Its sessions are then
///   adopted and merged. Its wills are deleted, unless the primary has restarted.
/// - The primary restarts. It learns from its peers' hellos whether to discard its sessions (`StartupFailoverCheck`).
///   If it has less data than the replica, as after a restore from a backup, the replica is promoted instead of
///   replaced.
/// - The host restarts. The replica is still on its disk, and is promoted again, or detached if the sessions are
///   already elsewhere.
/// - The host fails or cannot promote. With several replicas, the next replica node takes its turn (`PromotionOrder`).
/// - Two replicas are promoted, on different sides of a partition. All nodes choose the same one
///   (`FailoverCore.admit`), and the other stops.
/// - A peer misses `promotionEnded`. The host repeats that message on each new link, for its last `endedMax` promoted
///   replicas.
///
/// Owned by the link loop.
final class PromotionShell {
    /// A replica that is promoted, or about to be.
    final class Promotion {
        /// The clients that had sessions in the replica.
        let clients: ClientIndex
        var isPrimaryDead: Bool
        var replica: StoredReplica?
        var promotedReplica: PromotedReplica?
        /// The replica's sessions are to be handed over to this node.
        var isAdopting: Bool = false
        /// The promoted replica has the other nodes' subscription tables, or has waited long enough for them.
        var isServing = false
        var handoff: Task<Void, Never>?
        /// All of the replica's sessions have migrated to this node or others.
        var isHandedOff = false
        var isClosing = false
        var ending: Task<Void, Never>?

        init(clients: ClientIndex, isPrimaryDead: Bool) {
            self.clients = clients
            self.isPrimaryDead = isPrimaryDead
        }
    }

    private static let timerInterval = TimeAmount.milliseconds(200)
    /// How many ended promoted replicas are remembered.
    static let endedMax = 100
    /// How many completed failovers the status lists.
    static let completedMax: Int = 10

    unowned let hub: LinkHub
    unowned let failover: FailoverCoordinator
    let hostedReplicas: HostedReplicas
    let factory: any PromotedReplicaFactory
    var core: PromotionCore = PromotionCore()
    var order: PromotionOrder
    var promoted: [NodeID: Promotion] = [:]
    /// The promoted replicas that have ended here. They are remembered for nodes that were declared dead at the time
    /// and so were not told.
    var ended = Deque<(node: NodeID, isDone: Bool)>()
    /// The latest failovers that were completed here, oldest first.
    var completed: [(notice: PromotionNotice, sessions: Int, time: NIODeadline)] = []
    private var timer: AlignedTimer?
    var isStopping = false
    /// The replicas from an earlier process that must be promoted before this node serves clients.
    private var awaited: (primaries: Set<NodeID>, promise: EventLoopPromise<Void>)?
    /// Messages that promoted replicas have stored. They had no replica until their sessions were adopted.
    var unsafeMessages: UInt64 = 0

    init(_ failover: FailoverCoordinator, hostedReplicas: HostedReplicas, factory: any PromotedReplicaFactory) {
        self.hub = failover.hub
        self.failover = failover
        self.hostedReplicas = hostedReplicas
        self.factory = factory
        self.order = PromotionOrder(own: failover.hub.configuration.name)
        let bound = NIOLoopBound(self, eventLoop: self.hub.loop)
        self.timer = self.hub.timer(every: Self.timerInterval) { bound.value.onTime() }
    }

    /// Sorted by primary.
    var status: [ReplicaStatus.PromotedReplica] {
        self.promoted.compactMap { primary, promoted in
            promoted.promotedReplica.map {
                ReplicaStatus.PromotedReplica(primary: primary.name, sessions: $0.sessionCount)
            }
        }.sorted { $0.primary < $1.primary }
    }

    var completedFailovers: [ReplicaStatus.Failover] {
        self.completed.map { notice, sessions, time in
            ReplicaStatus.Failover(
                primary: notice.primary.name,
                sessions: sessions,
                mayBeStale: notice.mayBeStale,
                ageSeconds: Int((self.hub.loop.now - time).nanoseconds / 1_000_000_000)
            )
        }
    }

    /// The replicas whose promotion has begun, but which serve no sessions yet.
    var loadingReplicas: [ReplicaStatus.HostedReplica] {
        self.promoted.values.filter { $0.promotedReplica == nil }.compactMap { $0.replica?.status() }.sorted {
            $0.primary < $1.primary
        }
    }

    /// The primaries whose replicas this node would promote, or has promoted.
    private var heldReplicas: [NodeID] {
        (self.hostedReplicas.replicatedPrimaries.filter(self.isNewest) + self.promoted.keys).sorted()
    }

    var hasSessionsToAdopt: Bool { !self.promoted.isEmpty || self.heldReplicas.contains(where: self.core.isAbsent) }

    // MARK: Members

    func onAlive(_ node: NodeID) {
        guard !self.failover.isPromotedReplica(node.name) else { return }
        // Record that the adopter of this member's sessions no longer has a replica, which it deleted after the
        // failover. The member may fail again before it sends a new list of replica nodes.
        if let adopter: String = self.failover.core.adopters[node.name] {
            self.order.onNoReplica(of: node, at: adopter)
        }
        var resumesSessions: Bool = self.failover.replication?.resumesSessions(node.name) ?? true
        // The member is about to replace its replica, which may have data that the member lacks.
        if let primary = self.hostedReplicas.replicatedPrimaries.first(where: { $0.name == node.name }) {
            let batch: UInt64 = self.hostedReplicas.batch(of: node.name)
            if self.hostedReplicas.wasPromoted(node.name) {
                self.salvage(primary)
            } else if self.failover.core.isSuperseded(primary)
                || primary.epoch < node.epoch && self.failover.replication?.lacks(batch: batch, of: primary) == true
            {
                resumesSessions = false
                RecoveryBranch.replicaNewerThanPrimary.mark()
                self.core.onPeerLost(primary, isDead: true, now: self.hub.loop.now)
                self.core.onClient(of: primary, now: self.hub.loop.now)
            }
        }
        self.core.onAlive(node, resumesSessions: resumesSessions)
        self.decide()
    }

    /// The operator states that a host will not return.
    func onForgotten(_ name: String) {
        for primary in self.heldReplicas where primary.name == name {
            self.core.onPeerLost(primary, isDead: true, now: self.hub.loop.now)
        }
        self.hostedReplicas.removeUnusable { $0 == name }
        self.decide()
    }

    /// - Parameter address: where the node accepted links.
    func onPeerLost(_ node: NodeID, isDead: Bool, address: SocketAddress) {
        guard !self.failover.isPromotedReplica(node.name), !self.isStopping else { return }
        if !isDead { self.probeForDeath(of: node, at: address) }
        self.core.onPeerLost(node, isDead: isDead, now: self.hub.loop.now)
        self.decide()
    }

    /// Connects to a lost node's link address. If the connection is refused, the process is dead and not merely
    /// unreachable. The probe is needed because another node may have proven the death before this node could.
    private func probeForDeath(of node: NodeID, at address: SocketAddress) {
        guard self.hub.mayConnect(to: address) else { return }
        self.hub.open(to: address) { [] }.whenComplete { [weak self] result in
            switch result {
            case .success(let channel): channel.close(promise: nil)
            case .failure(let error):
                let isBack = self?.hub.peers[node.name]?.epoch == node.epoch
                guard let self, !isBack, OutgoingLink.isRefusal(error) else { return }
                self.failover.confirmDeath(of: node)
                self.core.onPeerLost(node, isDead: true, now: self.hub.loop.now)
                self.decide()
            }
        }
    }

    /// Tells a newly linked peer about this node's replicas, its current and ended promotions, and all known failovers.
    func onLinkUp(_ peer: String) {
        for (node, isDone) in self.ended { self.send(.promotionEnded(node, isDone: isDone), to: peer) }
        for promoted in self.promoted.values {
            if let notice = promoted.promotedReplica?.notice, !promoted.isClosing {
                self.send(.promotedReplica(notice), to: peer)
            }
        }
        self.announceReplicaNodes(peer)
        self.announceReplicas(to: peer)
        let absent: [AbsentMember] = self.failover.core.members.recentAbsences(at: self.hub.loop.now)
        if !absent.isEmpty { self.send(.absences(absent), to: peer) }
        let departed: [AbsentMember] = self.failover.core.members.earlierDepartures
        if !departed.isEmpty { self.send(.absences(departed), to: peer) }
        // The peer will never learn of a promoted replica that is just ending, so report its failover as complete.
        var failoverRecords = self.failover.core.failoverRecords
        for (primary, promoted) in self.promoted
        where promoted.isClosing && promoted.isHandedOff && self.failover.hasPromotedReplica(primary) {
            failoverRecords[primary.name] = promoted.promotedReplica?.notice.failoverRecord
        }
        self.send(.failoverRecords(failoverRecords), to: peer)
    }

    /// Announces the replicas on this node: to all peers if they have changed, and to a newly linked peer in any case.
    private func announceReplicas(to newPeer: String? = nil) {
        let held: [NodeID] = self.heldReplicas
        let before: [NodeID]? = self.failover.core.heldReplicas.updateValue(
            held,
            forKey: self.hub.configuration.name
        )
        for peer in self.hub.peers.keys.sorted() where held != before || peer == newPeer {
            self.send(.heldReplicas(held), to: peer)
        }
    }

    /// Announces the current replica nodes, so that former ones do not promote their stale replicas.
    func announceReplicaNodes() {
        for peer in self.hub.peers.keys.sorted() { self.announceReplicaNodes(peer) }
    }

    private func announceReplicaNodes(_ peer: String) {
        guard let replication: ReplicationShell = self.failover.replication else { return }
        if self.failover.wantsSeveralReplicas { self.send(.replicaNodes(replication.inSync), to: peer) }
        if let batch = replication.replicated(elsewhereThan: peer) {
            self.send(.replicatedElsewhere(batch: batch), to: peer)
        }
    }

    func onReplicaNodes(_ replicaNodes: [NodeID], of peer: String) {
        guard let primary: NodeID = self.hub.peers[peer]?.process else { return }
        self.order.onReplicaNodes(replicaNodes, of: primary)
    }

    func onNoReplica(of primary: NodeID, at peer: String) {
        self.order.onNoReplica(of: primary, at: peer)
        self.decide()
    }

    /// Passes the turn to the next replica node if the replica here is lost or could not be promoted.
    private func declineLost() {
        let complete = self.hostedReplicas.replicatedPrimaries
        for primary in self.order.dependentPrimaries
        where self.core.isAbsent(primary) && self.promoted[primary] == nil && !complete.contains(primary) {
            self.order.onNoReplica(of: primary, at: self.hub.configuration.name)
            if !self.failover.hasFailedOver(primary) { self.sendToAll(.noReplica(primary: primary)) }
        }
        self.order.keep { name in
            self.hub.peers[name] != nil || self.hub.absentPeers[name] != nil || complete.contains { $0.name == name }
        }
    }

    /// Whether no live replica node of the primary precedes this node.
    private func isNext(for primary: NodeID) -> Bool {
        self.order.isNext(for: primary) { self.hub.peers[$0.name]?.epoch == $0.epoch }
    }

    /// Stops promotions and deletes replicas if another node has promoted a newer replica of the same primary, now or
    /// while this node was absent.
    func closeOutdated() {
        for (primary, promoted) in self.promoted {
            guard let notice = promoted.promotedReplica?.notice else { continue }
            let counted = self.failover.core.promotedReplicas[primary]
            if counted?.notice.node != notice.node || counted?.isOver == true { self.close(primary, isDone: false) }
        }
        for primary in self.hostedReplicas.replicatedPrimaries where self.isRecovered(primary) {
            if self.hostedReplicas.wasPromoted(primary.name) {
                self.salvage(primary)
            } else {
                self.hostedReplicas.discard(primary.name)
            }
        }
        self.hostedReplicas.removeUnusable {
            self.hub.peers[$0] == nil && self.failover.core.failoverRecords[$0] != nil
        }
    }

    /// Whether a completed failover has recovered every acknowledged message that the replica here has.
    private func isRecovered(_ primary: NodeID) -> Bool {
        // If the primary listed the adopter's replica as in sync, that replica had every acknowledged message. Its
        // batch number then does not matter, because any batches that it lacked were unacknowledged.
        let wasInSync: Bool =
            self.failover.core.adopters[primary.name].map { self.order.isInSync($0, for: primary) } ?? false
        return self.failover.core.isRecovered(
            primary,
            through: wasInSync ? 0 : self.hostedReplicas.batch(of: primary.name)
        )
    }

    /// Whether this node's replica of the primary is the newest one known.
    private func isNewest(_ primary: NodeID) -> Bool {
        !self.isRecovered(primary)
            && !self.failover.isPromotedElsewhere(primary, since: self.hostedReplicas.batch(of: primary.name))
    }

    /// The dead primaries whose replica another node may be better placed to promote. There are two cases. The primary
    /// may have chosen another replica node before it died, and a member that could know this has not reported yet. Or
    /// an earlier replica node in the primary's list is merely unreachable, and may be promoting on its side of a
    /// partition.
    private var doubtful: Set<NodeID> {
        let unreported = self.failover.unreportedMembers
        return self.core.dead.filter { primary in
            let isNext = self.order.isNext(for: primary) { self.hub.absentPeers[$0.name]?.isUnresponsive == true }
            return !isNext
                || !self.hostedReplicas.wasReplicatingRecently(primary.name)
                    && unreported.contains { $0 != primary && !self.core.dead.contains($0) }
        }
    }

    private func onTime() {
        self.closeOutdated()
        self.declineLost()
        self.hostedReplicas.notePrimaries { [unowned hub] primary in
            guard let link: OutgoingLink = hub.peers[primary.name]?.outgoing else { return nil }
            return link.epoch == primary.epoch && link.phase == .up ? link.lastHeard : nil
        }
        self.decide()
        self.announceReplicas()
        for promoted in self.promoted.values { promoted.promotedReplica?.follow(self.view) }
        // Record the adoption as soon as the replica is empty. It can stay promoted for a long time to forward an
        // unreachable node's backlog, and this host may fail meanwhile.
        for (primary, promoted) in self.promoted where promoted.handoff != nil && !promoted.isClosing {
            if promoted.promotedReplica?.sessionCount == 0 { self.failover.members.onAdopted(primary) }
        }
        for (primary, promoted) in self.promoted where promoted.isHandedOff { self.close(primary, isDone: true) }
        // A corrupt replica is closed, repaired and promoted again.
        for (primary, promoted) in self.promoted
        where promoted.promotedReplica != nil && promoted.replica?.needsRepair == true {
            self.close(primary, isDone: false)
        }
    }

    /// This node and its peers, for a promoted replica. Promoted replicas find each other through their hosts.
    var view: PromotedReplica.View {
        var members: Set<PromotedReplica.Member> = []
        for peer in self.hub.peers.values where !self.failover.isPromotedReplica(peer.name) {
            members.insert(PromotedReplica.Member(node: peer.process, address: peer.outgoing.address))
        }
        if let address = self.hub.ownAddress {
            members.insert(PromotedReplica.Member(node: self.hub.process, address: address))
        }
        let unresponsive = Set(self.hub.absentPeers.filter(\.value.isUnresponsive).keys)
        return PromotedReplica.View(
            members: members,
            unresponsive: unresponsive,
            failoverRecords: self.failover.core.failoverRecords,
            activePromotions: self.failover.core.promotedReplicaRecords,
            wantsSeveralReplicas: self.failover.wantsSeveralReplicas,
            processOrders: self.failover.core.processOrders,
            credentials: self.hub.credentials,
            gaps: self.failover.outbox?.members.gaps ?? []
        )
    }

    func send(_ message: MigrationMessage, to peer: String) {
        if self.failover.isLinked(peer) { self.hub.send(control: message.encode(), to: peer) }
    }

    func sendToAll(_ message: MigrationMessage) {
        for peer in self.hub.peers.keys.sorted() { self.send(message, to: peer) }
    }

    // MARK: Clients

    /// A client has connected to some node. Returns the primaries whose replicas here contain its session.
    func onClient(_ clientID: String) -> [NodeID] {
        // A replica may still be needed after another node has promoted its own, in case that node dies.
        let hosted = self.hostedReplicas.primaries(of: clientID).filter {
            self.isNewest($0) || self.failover.hasSeveralReplicas($0.name) && !self.failover.hasFailedOver($0)
        }
        let client = StableHash.hash(clientID)
        let promoted = self.promoted.filter { !$0.value.isClosing && $0.value.clients.contains(client) }.keys
        for primary in hosted { self.core.onClient(of: primary, now: self.hub.loop.now) }
        if !hosted.isEmpty { self.decide() }
        return (hosted + promoted).sorted()
    }

    // MARK: Promoting and stopping

    /// Promotes the replicas from an earlier process whose primaries are absent, as after a power failure. Their
    /// sessions must receive the messages that clients publish here.
    ///
    /// - Returns: a future that succeeds when they are promoted, or at the timeout.
    func promoteStored(within timeout: TimeAmount) -> EventLoopFuture<Void> {
        let promise = self.hub.loop.makePromise(of: Void.self)
        let absent = self.hostedReplicas.replicatedPrimaries.filter { self.hub.peers[$0.name] == nil }
        for primary in absent { self.core.onClient(of: primary, now: self.hub.loop.now) }
        self.decide()
        self.awaited = (Set(absent).intersection(self.promoted.keys), promise)
        self.hub.loop.assumeIsolated().scheduleTask(in: timeout) { [weak self] in
            self?.awaited.take()?.promise.succeed()
        }
        self.notePromoted(nil)
        return promise.futureResult
    }

    func notePromoted(_ primary: NodeID?) {
        if let primary { self.awaited?.primaries.remove(primary) }
        if self.awaited?.primaries.isEmpty == true { self.awaited.take()?.promise.succeed() }
    }

    private func decide() {
        guard !self.isStopping else { return }
        let replicas = self.hostedReplicas.replicatedPrimaries.filter { self.isNewest($0) && self.isNext(for: $0) }
        for instruction in self.core.decide(replicas: replicas, doubtful: self.doubtful, now: self.hub.loop.now) {
            switch instruction {
            case .promote(let primary, let isPrimaryDead): self.beginPromotion(primary, isPrimaryDead: isPrimaryDead)
            case .settle(let primary): self.settle(primary)
            case .adopt(let primary): self.adopt(primary)
            case .close(let primary): self.close(primary, isDone: false)
            }
        }
    }

    /// The node is stopping, and its promoted replicas with it. Their data stays on disk for the next start.
    ///
    /// - Returns: the promoted replicas that the caller must stop, and the tasks of those that are already ending.
    func stop() -> (promotedReplicas: [PromotedReplica], endings: [Task<Void, Never>]) {
        self.isStopping = true
        self.timer.take()?.cancel()
        self.awaited.take()?.promise.succeed()
        for promoted in self.promoted.values { promoted.handoff?.cancel() }
        let active = self.promoted.values.filter { $0.ending == nil }
        return (active.compactMap(\.promotedReplica), self.promoted.values.compactMap(\.ending))
    }
}

@available(*, unavailable)
extension PromotionShell: Sendable {}
