import DunlinClusterCore
import LocalBroker
import Logging
import NIOCore

/// Connects the links to promoted replicas. A promoted replica takes the place of its primary as if the primary had
/// restarted: it inherits the primary's backlog, from the point at which the replica ends.
///
/// The primary may be alive behind a network partition. Everything that the promoted replica receives is then kept for
/// the primary too, and the two are never peers at the same time. If the primary has several replicas, these messages
/// are always kept, because another replica may have to be promoted.
extension FailoverCoordinator {
    /// How long a backlog is kept for a promoted replica after its member has restarted without its sessions.
    static let orphanTime = TimeAmount.minutes(1)

    /// A member, or this node itself, has promoted its replica of a failed node.
    func onPromotion(_ notice: PromotionNotice, at host: String) {
        guard !self.hub.isStopping, notice.node.name != self.hub.configuration.name,
            notice.primary != self.replacedPrimary
        else {
            return
        }
        self.onDisturbance()
        // All nodes must choose the same replica. A node that does not know the primary's replica count assumes that it
        // equals its own.
        let count: Int = self.replicaCount(notice.primary.name)
        let hasSeveralReplicas: Bool = count == 0 ? self.wantsSeveralReplicas : count > 1
        switch self.core.admit(notice, at: host, hasSeveralReplicas: hasSeveralReplicas) {
        case .accept: break
        case .replace(let other): self.replace(other)
        case .standBy: return
        case .outdated: return self.dismissPromotedReplicas(at: host)
        }
        // The replica was promoted while its host was unreachable from here, and may already have handed over sessions.
        if self.hub.peers[host]?.hasAnnouncedState == false,
            self.hub.absentPeers[notice.primary.name]?.state.isAdopted == false
        {
            RecoveryBranch.promotionMissedInPartition.mark()
            self.hub.collect(forAbsent: notice.primary.name)
            self.backlogs.redirect(self.hub.absentPeers[notice.primary.name]?.sender, of: notice.primary)
        }
        self.core.promotedReplicas[notice.primary] = KnownPromotion(notice: notice, host: host)
        self.connectPromotedReplica(of: notice.primary)
        self.observer?.replicaPromoted(notice.node.name, of: notice.primary)
    }

    /// Tells a member which of its promoted replicas are outdated, as soon as this node's link to it is up. The
    /// member's own link may have been up earlier.
    func dismissPromotedReplicas(at host: String) {
        guard self.isLinked(host), let nodes = self.core.outdatedPromotedReplicas.removeValue(forKey: host) else {
            return
        }
        for node in nodes.sorted() {
            self.hub.send(control: MigrationMessage.promotionEnded(node, isDone: false).encode(), to: host)
        }
    }

    /// Whether the link to the peer is up.
    func isLinked(_ peer: String) -> Bool { self.hub.peers[peer]?.outgoing.feed != nil }

    /// Retires a promoted replica because a better one has been promoted. If the primary may be alive, messages are
    /// collected for the primary again, and the new promoted replica inherits that backlog. If messages were collected
    /// for both replicas, each would add them to the primary's backlog.
    private func replace(_ promotedReplica: KnownPromotion) {
        RecoveryBranch.promotionReplaced.mark()
        let node = promotedReplica.notice.node
        if self.hub.absentPeers[promotedReplica.notice.primary.name]?.epoch == promotedReplica.notice.primary.epoch {
            self.reclaimOutlet(from: node.name, for: promotedReplica.notice.primary)
        } else if !promotedReplica.isOver {
            self.hub.memberDeparted(name: node.name, epoch: node.epoch, hasLeft: true)
        } else {
            // The old promoted replica's host has been declared dead, and no later event about that host would end the
            // wait for the replica.
            self.losePromotedReplica(node.name)
        }
    }

    /// A promoted replica has ended.
    ///
    /// - Parameter isDone: true if all its sessions are on other nodes, and false if its primary has them.
    func onPromotionEnded(_ node: NodeID, isDone: Bool) {
        for (primary, known) in self.core.promotedReplicas where known.standby?.notice.node == node {
            self.core.promotedReplicas[primary]?.standby = nil
        }
        guard let known = self.core.promotedReplicas.values.first(where: { $0.notice.node == node }) else { return }
        let primary = known.notice.primary
        self.core.promotedReplicas[primary]?.isOver = true
        if isDone, self.hub.peers[primary.name]?.epoch != primary.epoch {
            self.core.note(known.notice.failoverRecord, of: primary.name, at: known.host)
            self.members.update()
        }
        let wasLinked: Bool = (self.hub.peers[node.name]?.outgoing.connects ?? 0) > 0
        // No other promoted replica will need the primary's backlog.
        if isDone, self.orphaned[primary]?.outlet == nil { self.orphaned[primary] = nil }
        if isDone, let absent = self.hub.absentPeers[primary.name], absent.epoch == primary.epoch, absent.state.isDead,
            absent.outlet == nil
        {
            self.hub.absentPeers[primary.name] = nil
        }
        // The host may learn of the primary's return before this node does. No client may then resume a partial
        // session.
        if !isDone, let absent = self.hub.absentPeers[primary.name], absent.epoch == primary.epoch,
            absent.isUnresponsive
        {
            self.observer?.promotedReplicaDismissed(node.name)
        }
        self.hub.memberDeparted(name: node.name, epoch: node.epoch, hasLeft: true)
        // The promoted replica's host may have been declared dead earlier.
        self.losePromotedReplica(node.name)
        if isDone { self.finish(node.name, of: primary, wasLinked: wasLinked) }
        if self.hub.absentPeers[node.name] == nil { self.core.promotedReplicas[primary] = nil }
        if isDone { self.observer?.sessionsMigrated(from: primary) } else { self.switchToStandby(of: known) }
    }

    /// A promoted replica has handed over all sessions. The last changes of its table may not have arrived, and
    /// messages for share groups must not wait for it.
    private func finish(_ name: String, of primary: NodeID, wasLinked: Bool) {
        self.hub.collect(forAbsent: name)
        guard var sender = self.hub.absentPeers[name]?.sender else { return }
        if !wasLinked { self.backlogs.redirect(sender, of: primary) }
        let shares: ByteBuffer = self.hub.takeShares(of: &sender, all: true)
        self.hub.absentPeers[name]?.sender = sender
        self.hub.absentPeers[name]?.routes = []
        if self.hub.absentPeers[name]?.primary == primary, self.hub.absentPeers[primary.name]?.epoch == primary.epoch,
            self.hub.absentPeers[primary.name]?.isUnresponsive == true
        {
            self.reclaimOutlet(from: name, for: primary)
            self.hub.past.sender.add(sender.counters)
            self.backlogs.makeRedundant(primary.name)
        } else {
            // The sessions have these messages at their new nodes, so discarding the backlog loses nothing.
            self.hub.absentPeers[name]?.state.onRedirected()
            if let outlet = self.hub.absentPeers[name]?.outlet.take() { self.hub.detach(outlet) }
        }
        if shares.readableBytes > 0 { self.hub.host.redispatch(shares) }
    }

    /// Makes this node's publishers wait, for a bounded time, until the sessions of its own promoted replica are on
    /// nodes that replicate them.
    func awaitReplication(of promotedReplica: String) {
        self.hub.withheldAcknowledgements.insert(promotedReplica)
        self.hub.loop.assumeIsolated().scheduleTask(in: Self.promotedReplicaTimeout) { [weak self] in
            self?.onReplicated(promotedReplica)
        }
    }

    func onReplicated(_ promotedReplica: String) {
        if self.hub.withheldAcknowledgements.remove(promotedReplica) != nil {
            self.hub.peers[promotedReplica]?.outgoing.reportProgress()
        }
    }

    /// Promoted replicas end together with their host's process.
    func endPromotedReplicas(at host: String, hasLeft: Bool) {
        for promotedReplica in self.core.promotedReplicas.values.filter({ $0.host == host }).sorted(by: {
            $0.notice.node < $1.notice.node
        }) {
            self.core.promotedReplicas[promotedReplica.notice.primary]?.isOver = true
            self.hub.memberDeparted(
                name: promotedReplica.notice.node.name,
                epoch: promotedReplica.notice.node.epoch,
                hasLeft: hasLeft
            )
            self.switchToStandby(of: promotedReplica)
        }
    }

    /// Marks the ended promoted replicas of a host as lost, once that host is proven dead and not merely declared dead.
    func losePromotedReplicas(at host: String) {
        for promotedReplica in self.core.promotedReplicas.values
        where promotedReplica.host == host && promotedReplica.isOver {
            self.losePromotedReplica(promotedReplica.notice.node.name)
        }
    }

    /// No more messages will come from a promoted replica.
    func losePromotedReplica(_ name: String) {
        self.hub.absentPeers[name]?.state.onProvenDead()
        self.hub.observer?.memberLost(name)
    }

    func switchToStandby(of promotedReplica: KnownPromotion) {
        self.core.promotedReplicas[promotedReplica.notice.primary]?.standby = nil
        guard let (notice, host) = promotedReplica.standby, self.hub.peers[host] != nil else { return }
        self.onPromotion(notice, at: host)
    }

    /// A peer has reported its completed failovers, which this node may have missed.
    func onFailoverRecords(_ failoverRecords: [String: LinkHello.FailoverRecord], from peer: String) {
        for (name, var failoverRecord) in failoverRecords where self.hub.peers[name]?.epoch != failoverRecord.epoch {
            if self.absentAtPartitionEnd.contains(name) { failoverRecord.mayBeStale = true }
            let primary: NodeID = NodeID(name: name, epoch: failoverRecord.epoch)
            if name == self.hub.configuration.name {
                self.broker?.onAdopted(
                    epoch: failoverRecord.epoch,
                    batch: failoverRecord.batch,
                    isOnlyPartner: self.core.members.durable.count == 1
                )
            }
            if let member: LinkPeer = self.hub.peers[name], member.outgoing.isResponsive,
                member.epoch < failoverRecord.epoch
            {
                self.core.processOrders[name, default: ProcessOrder()].onEarlierProcess(failoverRecord.epoch)
            }
            guard self.core.note(failoverRecord, of: name), self.core.promotedReplicas[primary] == nil else { continue }
            // The member has restarted, and will not deliver what was queued for its former sessions.
            self.backlogs.redirect(self.orphaned[primary]?.sender, of: primary, isOrphaned: true)
            if let link = self.hub.peers[name]?.outgoing, link.connects == 0 {
                self.backlogs.redirect(link.sender, of: primary)
            }
            self.lendRoutes(self.orphaned[primary]?.routes ?? self.hub.peers[name]?.oldRoutes ?? [], of: name)
        }
        self.hub.peers[peer]?.hasAnnouncedState = true
    }

    /// Any peer may have adopted the member's sessions, so each gets their messages until its own table has arrived.
    private func lendRoutes(_ routes: [TableChange], of member: String) {
        for peer in self.hub.peers.values where peer.name != member && peer.incoming?.isTableCurrent != true {
            let known = Set(peer.persistentRoutes.map(\.filter))
            let added: [TableChange] = routes.filter { !$0.isShared && !known.contains($0.filter) }
            guard !added.isEmpty else { continue }
            peer.oldRoutes += added
            self.hub.host.applyRoutes(peer.oldRoutes(besides: peer.table.all), of: peer.outlet)
        }
    }

    /// Whether another member has promoted a replica of the primary that is at least as recent as this node's.
    ///
    /// - Parameter batch: the last batch in this node's replica.
    func isPromotedElsewhere(_ primary: NodeID, since batch: UInt64) -> Bool {
        guard let known = self.core.promotedReplicas[primary], !known.isOver else { return false }
        return known.host != self.hub.configuration.name && known.notice.batch >= batch
    }

    func isPromotedReplica(_ name: String) -> Bool {
        self.core.promotedReplicas.values.contains { $0.notice.node.name == name }
    }

    /// Whether this process has a running promoted replica.
    func hasPromotedReplica(_ primary: NodeID) -> Bool {
        self.core.promotedReplicas[primary].map { !$0.isOver } ?? false
    }

    /// Whether a promoted replica takes over the messages for this process. A stale replica may lack sessions that are
    /// on the member's disk, so the member then keeps its backlog, and the replica is merely another peer.
    func inheritsBacklog(of process: NodeID) -> Bool {
        self.core.promotedReplicas[process].map { !$0.isOver && !$0.notice.mayBeStale } ?? false
    }

    /// Whether a member that has returned has not accepted this node's link yet, or may host unknown sessions. Sessions
    /// may then be in a promoted replica whose table this node lacks, so the old routes are still needed.
    func keepsOldRoutes(of peer: LinkPeer) -> Bool {
        peer.outgoing.connects == 0 && peer.outgoing.primary == nil && self.hasReplicas(peer.name)
            || self.mayHostUnknownSessions(peer)
    }

    /// Whether a member has yet to announce its promoted replicas, or the table of one has not arrived. The member's own
    /// table arrives earlier, and does not include their subscriptions.
    func mayHostUnknownSessions(_ peer: LinkPeer) -> Bool {
        !peer.hasAnnouncedState && self.hasReplicas(peer.name)
            || self.promotedPeers(at: peer.name).contains { $0.incoming?.isTableCurrent != true }
    }

    /// The running promoted replicas in a member's process that are peers of this node.
    func promotedPeers(at host: String) -> [LinkPeer] {
        self.core.promotedReplicas.values.filter { $0.host == host && !$0.isOver }.compactMap {
            self.hub.peers[$0.notice.node.name]
        }
    }

    /// Gives the backlog of a member's previous process to its promoted replica, if the member restarted before this
    /// node learned of that replica.
    private func reclaim(for primary: NodeID) {
        guard let known = self.core.promotedReplicas[primary], let peer = self.hub.peers[primary.name],
            peer.epoch > primary.epoch,
            self.inheritsBacklog(of: primary), peer.outgoing.connects == 0,
            self.hub.peers[known.notice.node.name] == nil,
            self.hub.absentPeers[known.notice.node.name]?.primary != primary, self.orphaned[primary] == nil
        else { return }
        self.hub.forget(peer)
        RecoveryBranch.primaryRestartsBeforePromotionIsKnown.mark()
        self.hub.absentPeers[primary.name]?.epoch = primary.epoch
        let controls: [ByteBuffer] = self.hub.absentPeers[primary.name]?.sender?.lastingControls ?? []
        self.hub.memberAlive(name: primary.name, epoch: peer.epoch, address: peer.outgoing.address)
        // The new process may have requested a marker over its own link, and ignores this node's messages until the
        // marker arrives.
        for body in controls { self.hub.send(control: body, to: primary.name, isLasting: true) }
    }

    /// A member has restarted without its sessions. Sets the backlog of its previous process aside for a promoted
    /// replica.
    func orphan(_ peer: AbsentPeer, of name: String) {
        var peer = peer
        peer.until = self.hub.loop.now + Self.orphanTime
        let primary = NodeID(name: name, epoch: peer.epoch)
        peer.outlet?.name = PromotedReplica.name(of: primary, at: self.hub.configuration.name)
        peer.outlet?.onPending = { [weak self] in self?.collect(forOrphan: primary) }
        self.orphaned[primary] = peer
        self.connectPromotedReplica(of: primary)
    }

    private func collect(forOrphan primary: NodeID) {
        guard let outlet = self.orphaned[primary]?.outlet else { return }
        do throws(LinkError) {
            try self.orphaned[primary]?.sender?.enqueue(outlet.take().records, isBounded: outlet.backing != nil)
        } catch {
            self.hub.logUndecodable(error)
        }
    }

    /// Whether an unreachable member may be alive, and so may have messages for the sessions of dead nodes.
    var hasUnresponsiveMembers: Bool { self.hub.absentPeers.values.contains(where: \.isUnresponsive) }

    /// The members that may have a promoted or newer replica and have not reported it, because they are unreachable or
    /// have only just returned.
    var unreportedMembers: [NodeID] {
        self.hub.absentPeers.filter(\.value.isUnresponsive).map { NodeID(name: $0, epoch: $1.epoch) }
            + self.unreportedPeers
    }

    /// The `unreportedMembers` that are currently peers.
    var unreportedPeers: [NodeID] {
        self.hub.peers.values.filter { !$0.hasAnnouncedState && !self.isPromotedReplica($0.name) }.map(\.process)
    }

    /// Makes the promoted replica a peer, unless its primary is one.
    func connectPromotedReplica(of primary: NodeID) {
        self.reclaim(for: primary)
        guard let known = self.core.promotedReplicas[primary], !known.isOver,
            self.hub.peers[primary.name]?.epoch != primary.epoch,
            let address = self.address(of: known)
        else { return }
        let node = known.notice.node
        // The promoted replica is already known if its host has restarted.
        if self.hub.peers[node.name] == nil, self.hub.absentPeers[node.name]?.primary != primary {
            self.hub.absentPeers[node.name] = self.inherit(
                from: primary,
                as: node,
                isPrimaryDead: known.notice.isPrimaryDead
            )
        }
        self.hub.memberAlive(name: node.name, epoch: node.epoch, address: address)
        for route in self.hub.absentPeers[primary.name]?.routes ?? [] {
            self.hub.peers[node.name]?.primaryInterests[route.filter] = route.interest
        }
    }

    private func address(of known: KnownPromotion) -> SocketAddress? {
        let host =
            known.host == self.hub.configuration.name
            ? self.hub.ownAddress : self.hub.peers[known.host]?.outgoing.address
        guard var address = host else { return nil }
        address.port = Int(known.notice.port)
        return address
    }

    /// Returns the state that a promoted replica inherits from its absent primary.
    private func inherit(from primary: NodeID, as node: NodeID, isPrimaryDead: Bool) -> AbsentPeer? {
        self.collect(forOrphan: primary)
        if let orphan = self.orphaned.removeValue(forKey: primary) {
            return self.transfer(orphan, of: primary, to: node)
        }
        // A later process may have died before it had the sessions.
        guard let epoch = self.hub.absentPeers[primary.name]?.epoch, epoch >= primary.epoch else { return nil }
        self.hub.collect(forAbsent: primary.name)
        self.backlogs.countUnsafe()
        if isPrimaryDead { self.confirmDeath(of: primary) }
        guard self.inheritsBacklog(of: NodeID(name: primary.name, epoch: epoch)) else {
            self.hub.absentPeers[primary.name]?.outlet?.awaitedUntil = self.hub.loop.now
            RecoveryBranch.oldReplicaLeavesBacklog.mark()
            self.backlogs.redirect(self.hub.absentPeers[primary.name]?.sender, of: primary)
            return nil
        }
        // The primary needs the backlog too if it is alive, and so does the next replica if this one fails.
        let isRetained = !isPrimaryDead || self.hasSeveralReplicas(primary.name)
        if isRetained { self.hub.expect(primary.name) }
        guard let absent = self.hub.absentPeers[primary.name] else { return nil }
        if isRetained {
            self.hub.absentPeers[primary.name]?.outlet = nil
        } else {
            self.hub.absentPeers[primary.name] = nil
        }
        self.hub.absentPeers[primary.name]?.state.onInherited()
        return self.transfer(absent, of: primary, to: node)
    }

    private func transfer(_ absent: AbsentPeer, of primary: NodeID, to node: NodeID) -> AbsentPeer {
        absent.outlet?.name = node.name
        return AbsentPeer(
            epoch: 0,
            routes: absent.routes,
            hasOldRoutes: true,
            sender: absent.sender,
            outlet: absent.outlet,
            takenBefore: absent.takenBefore,
            primary: primary,
            until: self.hub.loop.now + self.hub.configuration.absenceGrace
        )
    }

    /// The routes of sessions that the replica lacks, but that the primary has if it is alive. The likeliest case is a
    /// session that was migrating to the primary when the primary became unreachable.
    ///
    /// - Parameter known: the promoted replica's own routes.
    func additionalRoutes(of promotedReplica: LinkPeer, besides known: [TableChange]) -> [TableChange] {
        guard let primary = promotedReplica.outgoing.primary, let absent = self.hub.absentPeers[primary.name],
            absent.epoch == primary.epoch,
            !absent.state.isDead
        else { return [] }
        let filters = Set(known.map(\.filter))
        return (absent.routes.filter { !$0.isShared } + absent.unreplicatedShares).filter {
            !filters.contains($0.filter)
        }
    }

    /// Keeps the routes of sessions that leave a promoted replica, so that its primary's backlog has no gaps.
    func applicableChanges(_ changes: [TableChange], of promotedReplica: LinkPeer) -> [TableChange] {
        guard let primary = promotedReplica.outgoing.primary,
            self.hub.absentPeers[primary.name]?.epoch == primary.epoch,
            self.hub.absentPeers[primary.name]?.state.isDead == false
        else { return changes }
        let groups: Set<[UInt8]> = self.hub.absentPeers[primary.name]?.replicatedGroups ?? []
        self.hub.absentPeers[primary.name]?.replicatedGroups = groups.union(
            changes.lazy.filter(\.isShared).map(\.filter)
        )
        return changes.filter { change in
            change.isShared || (change.interest ?? 0) >= (promotedReplica.primaryInterests[change.filter] ?? 0)
        }
    }

    /// The primary is alive after all, so messages are collected for it again.
    func dismissPromotedReplica(of primary: NodeID) {
        if !self.isPromotedReplica(primary.name) { self.broker?.onReturned(bootEpoch: primary.epoch) }
        if self.core.failoverRecords[primary.name]?.epoch == primary.epoch {
            self.outbox?.returningMember = primary
            self.core.failoverRecords[primary.name] = nil
            self.absentAtPartitionEnd = Set(
                self.members.absentDurable.filter { !self.hasFailedOver(NodeID(name: $0, epoch: $1.epoch)) }.keys
            )
        }
        self.absentAtPartitionEnd.remove(primary.name)
        guard let node = self.core.promotedReplicas[primary]?.notice.node else { return }
        self.observer?.promotedReplicaDismissed(node.name)
        if self.hub.absentPeers[primary.name]?.epoch == primary.epoch,
            self.hub.absentPeers[primary.name]?.routes.isEmpty == false
        {
            self.reclaimOutlet(from: node.name, for: primary)
            self.withdrawShares(from: node.name)
        } else {
            self.inheritRoutes(from: node.name, for: primary)
        }
    }

    /// Reassigns the share group messages in a stale promoted replica's own backlog. The replica will not return, so
    /// they must not wait there.
    private func withdrawShares(from promotedReplica: String) {
        self.hub.collect(forAbsent: promotedReplica)
        guard let absent: AbsentPeer = self.hub.absentPeers[promotedReplica], var sender: LinkSender = absent.sender
        else { return }
        let shares: ByteBuffer = self.hub.takeShares(of: &sender, all: true)
        let routes: [TableChange] = absent.routes.filter { !$0.isShared }
        self.hub.absentPeers[promotedReplica]?.sender = sender
        self.hub.absentPeers[promotedReplica]?.routes = routes
        if let outlet: PeerOutlet = absent.outlet { self.hub.host.replaceRoutes(routes, of: outlet) }
        if shares.readableBytes > 0 { self.hub.host.redispatch(shares) }
    }

    /// Gives a returning member the routes of its promoted replica until the member's own table arrives. This is needed
    /// if this node has no routes of the member, for example because it started during the outage.
    private func inheritRoutes(from promotedReplica: String, for primary: NodeID) {
        if let peer = self.hub.peers[promotedReplica] { self.hub.forget(peer) }
        self.hub.collect(forAbsent: promotedReplica)
        guard let former = self.hub.absentPeers[promotedReplica] else { return }
        if former.primary == nil {
            RecoveryBranch.primaryInheritsReplicaRoutes.mark()
            self.hub.absentPeers[promotedReplica]?.primary = primary
            if self.hub.absentPeers[primary.name]?.epoch != primary.epoch {
                self.hub.absentPeers[primary.name]?.receiver = LinkReceiver()
            }
            self.hub.expect(primary.name)
            self.hub.absentPeers[primary.name]?.epoch = primary.epoch
            // A lane has its own copy of the unconfirmed messages.
            if former.outlet?.lane == nil { self.keep(former.sender?.heldRecords ?? [], for: primary) }
            if let unused = self.hub.absentPeers[primary.name]?.outlet.take() { self.hub.detach(unused) }
            let taken: UInt64 = self.hub.absentPeers[primary.name]?.sender?.taken ?? 0
            if let lane: OutboxLane = former.outlet?.lane {
                lane.member = primary
                lane.rewind(to: taken)
            } else {
                former.outlet?.renumber(unconfirmed: taken)
            }
        }
        self.reclaimOutlet(from: promotedReplica, for: primary)
        guard former.outlet != nil else { return }
        self.hub.absentPeers[primary.name]?.routes = former.routes
        self.hub.absentPeers[primary.name]?.hasOldRoutes = true
    }

    /// Adds messages to a returning member's backlog. If that is in the outbox, they must not overtake it on the link.
    private func keep(_ batches: [ByteBuffer], for primary: NodeID) {
        let parked: OutboxLane? = self.outbox?.parkedOutlet(of: primary.name)?.lane
        for records in batches {
            if let parked { parked.storeDiverted(records) } else { self.hub.keep(records, for: primary) }
        }
    }

    /// Collects messages for the primary again, instead of its promoted replica.
    private func reclaimOutlet(from promotedReplica: String, for primary: NodeID) {
        var outlet: PeerOutlet?
        if let peer = self.hub.peers[promotedReplica] {
            guard self.hub.absentPeers[primary.name]?.outlet == nil else {
                // The promoted replica has not inherited the primary's outlet.
                return self.hub.memberDeparted(name: promotedReplica, epoch: peer.epoch, hasLeft: true)
            }
            outlet = self.hub.surrender(peer)
        } else if self.hub.absentPeers[promotedReplica]?.primary == primary {
            self.hub.collect(forAbsent: promotedReplica)
            outlet = self.hub.absentPeers.removeValue(forKey: promotedReplica)?.outlet
            self.hub.observer?.memberLost(promotedReplica)
        }
        guard let outlet else { return }
        outlet.name = primary.name
        guard let taken = self.hub.absentPeers[primary.name]?.sender?.taken,
            self.hub.absentPeers[primary.name]?.epoch == primary.epoch
        else {
            return self.hub.detach(outlet)
        }
        self.hub.absentPeers[primary.name]?.outlet = outlet
        self.hub.absentPeers[primary.name]?.state.onReclaimed()
        // The outlet and the sender have counted the same messages since the outlet was created.
        self.hub.absentPeers[primary.name]?.takenBefore = taken - min(taken, outlet.appended)
        // Drop the QoS 0 messages that were collected for the promoted replica, because they are not delivered late.
        self.hub.absentPeers[primary.name]?.sender?.onPeerAbsent()
    }
}
