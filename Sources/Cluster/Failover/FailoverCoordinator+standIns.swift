import DunlinClusterCore
import LocalBroker
import Logging
import NIOCore

/// Stand-ins of dead members. To its peers a stand-in is the member itself after a restart: it gets what was kept for the
/// member, from where the copy ends.
///
/// The member may live behind a broken network. Then what the stand-in gets is kept for the member too, and the two never
/// are peers at a time.
extension FailoverCoordinator {
    /// How long something is kept for the stand-in of a process whose node has begun anew.
    static let orphanTime = TimeAmount.minutes(1)

    /// A member, or this node itself, has opened its copy of what a dead one had stored.
    func onStandIn(_ notice: StandInNotice, at host: String) {
        guard !self.hub.isStopping, notice.node.name != self.hub.configuration.name, notice.owner != self.standsInFor
        else {
            return
        }
        self.onDisturbance()
        // All nodes must choose the same replica. One that does not know the primary's setting assumes its own.
        let count: Int = self.replicaCount(notice.owner.name)
        let hasSeveralReplicas: Bool = count == 0 ? self.wantsSeveralReplicas : count > 1
        switch self.core.admit(notice, at: host, hasSeveralReplicas: hasSeveralReplicas) {
        case .accept: break
        case .replace(let other): self.replace(other)
        case .standBy: return
        case .outdated: return self.dismissStandIns(at: host)
        }
        // It was promoted while its host was unreachable from here, and may have handed over sessions already.
        if self.hub.peers[host]?.hasAnnouncedState == false,
            self.hub.gone[notice.owner.name]?.state.isHandedOver == false
        {
            RecoveryBranch.promotionMissedInPartition.mark()
            self.hub.collect(forGone: notice.owner.name)
            self.backlogs.redirect(self.hub.gone[notice.owner.name]?.sender, of: notice.owner)
        }
        self.core.standIns[notice.owner] = KnownStandIn(notice: notice, host: host)
        self.meetStandIn(of: notice.owner)
        self.observer?.standInKnown(notice.node.name, of: notice.owner)
    }

    /// Tells a member which of its stand-ins are out of date, as soon as there is a link to it: its own may have been quicker.
    func dismissStandIns(at host: String) {
        guard self.isLinked(host), let nodes = self.core.outdatedStandIns.removeValue(forKey: host) else { return }
        for node in nodes.sorted() {
            self.hub.send(control: TakeoverMessage.standInOver(node, isDone: false).encode(), to: host)
        }
    }

    /// Whether the link to the peer is up.
    func isLinked(_ peer: String) -> Bool { self.hub.peers[peer]?.outgoing.feed != nil }

    /// There is a better stand-in. If the owner may be alive, messages are collected for it again, and the new one gets them
    /// from there: two that collect would each keep them for the owner.
    private func replace(_ standIn: KnownStandIn) {
        RecoveryBranch.promotionReplaced.mark()
        let node = standIn.notice.node
        if self.hub.gone[standIn.notice.owner.name]?.epoch == standIn.notice.owner.epoch {
            self.takeBack(from: node.name, for: standIn.notice.owner)
        } else if !standIn.isOver {
            self.hub.memberGone(name: node.name, epoch: node.epoch, hasLeft: true)
        } else {
            // Its host is taken for gone. From now on no news of that one would end the wait for it.
            self.loseStandIn(node.name)
        }
    }

    /// A stand-in has ended.
    ///
    /// - Parameter isDone: all its sessions are at other nodes. Otherwise its owner has them.
    func onStandInOver(_ node: NodeID, isDone: Bool) {
        for (owner, known) in self.core.standIns where known.rival?.notice.node == node {
            self.core.standIns[owner]?.rival = nil
        }
        guard let known = self.core.standIns.values.first(where: { $0.notice.node == node }) else { return }
        let owner = known.notice.owner
        self.core.standIns[owner]?.isOver = true
        if isDone, self.hub.peers[owner.name]?.epoch != owner.epoch {
            self.core.note(known.notice.successor, of: owner.name, at: known.host)
            self.records.update()
        }
        let wasLinked: Bool = (self.hub.peers[node.name]?.outgoing.connects ?? 0) > 0
        // No other stand-in will need what was kept for it.
        if isDone, self.orphaned[owner]?.outlet == nil { self.orphaned[owner] = nil }
        if isDone, let gone = self.hub.gone[owner.name], gone.epoch == owner.epoch, gone.state.isDead,
            gone.outlet == nil
        {
            self.hub.gone[owner.name] = nil
        }
        // The host may hear of the owner's return before this node does. No client must go on with half a session then.
        if !isDone, let gone = self.hub.gone[owner.name], gone.epoch == owner.epoch, gone.isSilent {
            self.observer?.standInDismissed(node.name)
        }
        self.hub.memberGone(name: node.name, epoch: node.epoch, hasLeft: true)
        // Its host may have been taken for gone before.
        self.loseStandIn(node.name)
        if isDone { self.finish(node.name, of: owner, wasLinked: wasLinked) }
        if self.hub.gone[node.name] == nil { self.core.standIns[owner] = nil }
        if isDone { self.observer?.sessionsMoved(from: owner) } else { self.turnToRival(of: known) }
    }

    /// A promoted replica has handed over all sessions. The last changes of its table may not have arrived, and messages
    /// for share groups must not wait for it.
    private func finish(_ name: String, of owner: NodeID, wasLinked: Bool) {
        self.hub.collect(forGone: name)
        guard var sender = self.hub.gone[name]?.sender else { return }
        if !wasLinked { self.backlogs.redirect(sender, of: owner) }
        let shares: ByteBuffer = self.hub.takeShares(of: &sender, all: true)
        self.hub.gone[name]?.sender = sender
        self.hub.gone[name]?.routes = []
        if self.hub.gone[name]?.owner == owner, self.hub.gone[owner.name]?.epoch == owner.epoch,
            self.hub.gone[owner.name]?.isSilent == true
        {
            self.takeBack(from: name, for: owner)
            self.hub.past.sender.add(sender.counters)
            self.backlogs.makeRedundant(owner.name)
        } else {
            // The sessions have these messages at their new nodes, so the end of the backlog loses nothing.
            self.hub.gone[name]?.state.onRedirected()
            if let outlet = self.hub.gone[name]?.outlet.take() { self.hub.detach(outlet) }
        }
        if shares.readableBytes > 0 { self.hub.host.redispatch(shares) }
    }

    /// Has this node's publishers wait until the sessions of its own stand-in are at nodes with backups, for a bounded time.
    func awaitCopies(of standIn: String) {
        self.hub.withheldAcknowledgements.insert(standIn)
        self.hub.loop.assumeIsolated().scheduleTask(in: Self.standInPatience) { [weak self] in
            self?.onCopied(standIn)
        }
    }

    func onCopied(_ standIn: String) {
        if self.hub.withheldAcknowledgements.remove(standIn) != nil {
            self.hub.peers[standIn]?.outgoing.reportProgress()
        }
    }

    /// Stand-ins end with the process that they are in.
    func endStandIns(at host: String, hasLeft: Bool) {
        for standIn in self.core.standIns.values.filter({ $0.host == host }).sorted(by: {
            $0.notice.node < $1.notice.node
        }) {
            self.core.standIns[standIn.notice.owner]?.isOver = true
            self.hub.memberGone(name: standIn.notice.node.name, epoch: standIn.notice.node.epoch, hasLeft: hasLeft)
            self.turnToRival(of: standIn)
        }
    }

    /// The member was taken for gone, and its process turns out to be dead.
    func loseStandIns(at host: String) {
        for standIn in self.core.standIns.values where standIn.host == host && standIn.isOver {
            self.loseStandIn(standIn.notice.node.name)
        }
    }

    /// Nothing more comes from a stand-in.
    func loseStandIn(_ name: String) {
        self.hub.gone[name]?.state.onProvenDead()
        self.hub.observer?.memberLost(name)
    }

    func turnToRival(of standIn: KnownStandIn) {
        self.core.standIns[standIn.notice.owner]?.rival = nil
        guard let (notice, host) = standIn.rival, self.hub.peers[host] != nil else { return }
        self.onStandIn(notice, at: host)
    }

    /// A peer has said whose sessions have moved by stand-ins that this node may not have heard of.
    func onSuccessors(_ successors: [String: LinkHello.Successor], from peer: String) {
        for (name, var successor) in successors where self.hub.peers[name]?.epoch != successor.epoch {
            if self.absentAtReunion.contains(name) { successor.isOld = true }
            let owner: NodeID = NodeID(name: name, epoch: successor.epoch)
            if name == self.hub.configuration.name {
                self.broker?.onAdopted(
                    epoch: successor.epoch,
                    batch: successor.batch,
                    isOnlyPartner: self.records.isPair
                )
            }
            if let member: LinkPeer = self.hub.peers[name], member.outgoing.isLively, member.epoch < successor.epoch {
                self.core.processOrders[name, default: ProcessOrder()].onEarlierProcess(successor.epoch)
            }
            guard self.core.note(successor, of: name), self.core.standIns[owner] == nil else { continue }
            // The member has restarted, and will not deliver what was queued for its former sessions.
            self.backlogs.redirect(self.orphaned[owner]?.sender, of: owner, isOrphaned: true)
            if let link = self.hub.peers[name]?.outgoing, link.connects == 0 {
                self.backlogs.redirect(link.sender, of: owner)
            }
            self.lend(self.orphaned[owner]?.routes ?? self.hub.peers[name]?.oldRoutes ?? [], of: name)
        }
        self.hub.peers[peer]?.hasAnnouncedState = true
    }

    /// Any peer may have adopted the member's sessions, so each gets their messages until its own table has arrived.
    private func lend(_ routes: [TableChange], of member: String) {
        for peer in self.hub.peers.values where peer.name != member && peer.incoming?.isTableCurrent != true {
            let known = Set(peer.keptRoutes.map(\.filter))
            let added: [TableChange] = routes.filter { !$0.isShared && !known.contains($0.filter) }
            guard !added.isEmpty else { continue }
            peer.oldRoutes += added
            self.hub.host.applyRoutes(peer.oldRoutes(besides: peer.table.all), of: peer.outlet)
        }
    }

    /// Whether another member has opened a copy of the owner that is not older than this node's.
    ///
    /// - Parameter batch: the last one in the copy here.
    func isOpenElsewhere(_ owner: NodeID, since batch: UInt64) -> Bool {
        guard let known = self.core.standIns[owner], !known.isOver else { return false }
        return known.host != self.hub.configuration.name && known.notice.batch >= batch
    }

    func isStandIn(_ name: String) -> Bool { self.core.standIns.values.contains { $0.notice.node.name == name } }

    /// Whether the member's process has a stand-in.
    func isStoodInFor(_ owner: NodeID) -> Bool { self.core.standIns[owner].map { !$0.isOver } ?? false }

    /// Whether a promoted replica takes over the messages for this process. An old one may lack sessions that are on
    /// the member's disk, so the member keeps its backlog, and the replica is merely another peer.
    func inheritsBacklog(of process: NodeID) -> Bool {
        self.core.standIns[process].map { !$0.isOver && !$0.notice.isOld } ?? false
    }

    /// Whether a member that is back has not accepted this node's link yet. Its former sessions may be at a stand-in that is not
    /// known here, and then their routes are still needed.
    func keepsOldRoutes(of peer: LinkPeer) -> Bool {
        peer.outgoing.connects == 0 && peer.outgoing.owner == nil && self.hasCopies(peer.name)
    }

    /// The member was back before this node had heard of the stand-in. What waits for its last process is the stand-in's.
    private func reclaim(for owner: NodeID) {
        guard let known = self.core.standIns[owner], let peer = self.hub.peers[owner.name], peer.epoch > owner.epoch,
            self.inheritsBacklog(of: owner), peer.outgoing.connects == 0, self.hub.peers[known.notice.node.name] == nil,
            self.hub.gone[known.notice.node.name]?.owner != owner, self.orphaned[owner] == nil
        else { return }
        self.hub.forget(peer)
        RecoveryBranch.primaryRestartsBeforePromotionIsKnown.mark()
        self.hub.gone[owner.name]?.epoch = owner.epoch
        let controls: [ByteBuffer] = self.hub.gone[owner.name]?.sender?.lastingControls ?? []
        self.hub.memberAlive(name: owner.name, epoch: peer.epoch, address: peer.outgoing.address)
        // The new process may have asked for a marker over its own link. Without it, it ignores this node's messages.
        for body in controls { self.hub.send(control: body, to: owner.name, isLasting: true) }
    }

    /// A node has begun anew, without what was kept for its last process. A stand-in may need that.
    func orphan(_ peer: GonePeer, of name: String) {
        var peer = peer
        peer.until = self.hub.loop.now + Self.orphanTime
        let owner = NodeID(name: name, epoch: peer.epoch)
        peer.outlet?.name = StandIn.name(of: owner, at: self.hub.configuration.name)
        peer.outlet?.onPending = { [weak self] in self?.collect(forOrphan: owner) }
        self.orphaned[owner] = peer
        self.meetStandIn(of: owner)
    }

    private func collect(forOrphan owner: NodeID) {
        guard let outlet = self.orphaned[owner]?.outlet else { return }
        do throws(LinkError) {
            try self.orphaned[owner]?.sender?.enqueue(outlet.take().records, isBounded: outlet.backing != nil)
        } catch {
            self.hub.logger.error(
                "cannot decode messages queued for a peer; they may be lost; report this as a bug",
                metadata: ["error": "\(error)"]
            )
        }
    }

    /// Whether a member is gone and may have messages for sessions of dead nodes.
    var hasSilentMembers: Bool { self.hub.gone.values.contains(where: \.isSilent) }

    /// Members that may have a stand-in or a newer copy of a node, and have not said so: they are silent, or have just come
    /// back.
    var untoldMembers: [NodeID] {
        self.hub.gone.filter(\.value.isSilent).map { NodeID(name: $0, epoch: $1.epoch) } + self.untoldPeers
    }

    /// Those of them that are peers.
    var untoldPeers: [NodeID] {
        self.hub.peers.values.filter { peer in
            !peer.hasAnnouncedState && !self.isStandIn(peer.name)
        }.map { NodeID(name: $0.name, epoch: $0.epoch) }
    }

    /// Makes the stand-in a peer, unless the member itself is one.
    func meetStandIn(of owner: NodeID) {
        self.reclaim(for: owner)
        guard let known = self.core.standIns[owner], !known.isOver, self.hub.peers[owner.name]?.epoch != owner.epoch,
            let address = self.address(of: known)
        else { return }
        let node = known.notice.node
        // It is known already if its host was restarted.
        if self.hub.peers[node.name] == nil, self.hub.gone[node.name]?.owner != owner {
            self.hub.gone[node.name] = self.inherit(from: owner, as: node, isOwnerDead: known.notice.isOwnerDead)
        }
        self.hub.memberAlive(name: node.name, epoch: node.epoch, address: address)
        for route in self.hub.gone[owner.name]?.routes ?? [] {
            self.hub.peers[node.name]?.ownerInterests[route.filter] = route.interest
        }
    }

    private func address(of known: KnownStandIn) -> SocketAddress? {
        let host =
            known.host == self.hub.configuration.name
            ? self.hub.ownAddress : self.hub.peers[known.host]?.outgoing.address
        guard var address = host else { return nil }
        address.port = Int(known.notice.port)
        return address
    }

    /// What is kept for a gone member, for its stand-in.
    private func inherit(from owner: NodeID, as node: NodeID, isOwnerDead: Bool) -> GonePeer? {
        self.collect(forOrphan: owner)
        if let orphan = self.orphaned.removeValue(forKey: owner) { return self.passOn(orphan, of: owner, to: node) }
        // A later process may have died before it had the sessions.
        guard let epoch = self.hub.gone[owner.name]?.epoch, epoch >= owner.epoch else { return nil }
        self.hub.collect(forGone: owner.name)
        self.backlogs.countUnsafe()
        if isOwnerDead { self.confirmDeath(of: owner) }
        guard self.inheritsBacklog(of: NodeID(name: owner.name, epoch: epoch)) else {
            self.hub.gone[owner.name]?.outlet?.awaitedUntil = self.hub.loop.now
            RecoveryBranch.oldReplicaLeavesBacklog.mark()
            self.backlogs.redirect(self.hub.gone[owner.name]?.sender, of: owner)
            return nil
        }
        // If the owner lives it needs all of this, too. So does the next stand-in if this one dies.
        let isKept = !isOwnerDead || self.hasSeveralCopies(owner.name)
        if isKept { self.hub.expect(owner.name) }
        guard let gone = self.hub.gone[owner.name] else { return nil }
        if isKept { self.hub.gone[owner.name]?.outlet = nil } else { self.hub.gone[owner.name] = nil }
        self.hub.gone[owner.name]?.state.onInherited()
        return self.passOn(gone, of: owner, to: node)
    }

    private func passOn(_ gone: GonePeer, of owner: NodeID, to node: NodeID) -> GonePeer {
        gone.outlet?.name = node.name
        return GonePeer(
            epoch: 0,
            receiver: LinkReceiver(),
            table: PeerTable(),
            routes: gone.routes,
            hasOldRoutes: true,
            sender: gone.sender,
            outlet: gone.outlet,
            takenBefore: gone.takenBefore,
            owner: owner,
            until: self.hub.loop.now + self.hub.configuration.goneGrace
        )
    }

    /// Routes of sessions that the stand-in's copy does not have, but that the owner has if it lives. A session that was on
    /// its way there when the node fell silent is the most likely one.
    ///
    /// - Parameter known: the routes that the stand-in has itself.
    func additionalRoutes(of standIn: LinkPeer, besides known: [TableChange]) -> [TableChange] {
        guard let owner = standIn.outgoing.owner, let gone = self.hub.gone[owner.name], gone.epoch == owner.epoch,
            !gone.state.isDead
        else { return [] }
        let filters = Set(known.map(\.filter))
        return (gone.routes.filter { !$0.isShared } + gone.unreplicatedShares).filter { !filters.contains($0.filter) }
    }

    /// Keeps the routes of sessions that leave a promoted replica, so that its primary's backlog has no gaps.
    func applicableChanges(_ changes: [TableChange], of standIn: LinkPeer) -> [TableChange] {
        guard let owner = standIn.outgoing.owner,
            self.hub.gone[owner.name]?.epoch == owner.epoch,
            self.hub.gone[owner.name]?.state.isDead == false
        else { return changes }
        let groups: Set<[UInt8]> = self.hub.gone[owner.name]?.replicatedGroups ?? []
        self.hub.gone[owner.name]?.replicatedGroups = groups.union(changes.lazy.filter(\.isShared).map(\.filter))
        return changes.filter { change in
            change.isShared || (change.interest ?? 0) >= (standIn.ownerInterests[change.filter] ?? 0)
        }
    }

    /// The member was not dead: its messages are collected for itself again.
    func dismissStandIn(of owner: NodeID) {
        if !self.isStandIn(owner.name) { self.broker?.onReturned(bootEpoch: owner.epoch) }
        if self.core.successors[owner.name]?.epoch == owner.epoch {
            self.outbox?.returningMember = owner
            self.core.successors[owner.name] = nil
            self.absentAtReunion = Set(
                self.records.absent.filter { !self.hasSuccessor(NodeID(name: $0, epoch: $1.epoch)) }.keys
            )
        }
        self.absentAtReunion.remove(owner.name)
        guard let node = self.core.standIns[owner]?.notice.node else { return }
        self.observer?.standInDismissed(node.name)
        if self.hub.gone[owner.name]?.epoch == owner.epoch, self.hub.gone[owner.name]?.routes.isEmpty == false {
            self.takeBack(from: node.name, for: owner)
            self.withdrawShares(from: node.name)
        } else {
            self.inheritRoutes(from: node.name, for: owner)
        }
    }

    /// An old replica has a backlog of its own. It will not return, so jobs must not wait there.
    private func withdrawShares(from standIn: String) {
        self.hub.collect(forGone: standIn)
        guard let gone: GonePeer = self.hub.gone[standIn], var sender: LinkSender = gone.sender else { return }
        let shares: ByteBuffer = self.hub.takeShares(of: &sender, all: true)
        let routes: [TableChange] = gone.routes.filter { !$0.isShared }
        self.hub.gone[standIn]?.sender = sender
        self.hub.gone[standIn]?.routes = routes
        if let outlet: PeerOutlet = gone.outlet { self.hub.host.replaceRoutes(routes, of: outlet) }
        if shares.readableBytes > 0 { self.hub.host.redispatch(shares) }
    }

    /// This node has no routes of the returning member, as when it started during the outage. Until the member's table
    /// arrives, those of its promoted replica select the messages for it.
    private func inheritRoutes(from standIn: String, for owner: NodeID) {
        if let peer = self.hub.peers[standIn] { self.hub.forget(peer) }
        self.hub.collect(forGone: standIn)
        guard let former = self.hub.gone[standIn] else { return }
        if former.owner == nil {
            RecoveryBranch.primaryInheritsReplicaRoutes.mark()
            self.hub.gone[standIn]?.owner = owner
            if self.hub.gone[owner.name]?.epoch != owner.epoch { self.hub.gone[owner.name]?.receiver = LinkReceiver() }
            self.hub.expect(owner.name)
            self.hub.gone[owner.name]?.epoch = owner.epoch
            for records in former.sender?.heldRecords ?? [] { self.hub.keep(records, for: owner) }
            if let unused = self.hub.gone[owner.name]?.outlet.take() { self.hub.detach(unused) }
            let taken: UInt64 = self.hub.gone[owner.name]?.sender?.taken ?? 0
            if let lane: OutboxLane = former.outlet?.lane {
                lane.member = owner
                lane.rewind(to: taken)
            } else {
                former.outlet?.renumber(unconfirmed: taken)
            }
        }
        self.takeBack(from: standIn, for: owner)
        guard former.outlet != nil else { return }
        self.hub.gone[owner.name]?.routes = former.routes
        self.hub.gone[owner.name]?.hasOldRoutes = true
    }

    /// From now on messages are collected for the member again, and not for its stand-in.
    private func takeBack(from standIn: String, for owner: NodeID) {
        var outlet: PeerOutlet?
        if let peer = self.hub.peers[standIn] {
            guard self.hub.gone[owner.name]?.outlet == nil else {
                // It has not inherited the member's outlet.
                return self.hub.memberGone(name: standIn, epoch: peer.epoch, hasLeft: true)
            }
            outlet = self.hub.surrender(peer)
        } else if self.hub.gone[standIn]?.owner == owner {
            self.hub.collect(forGone: standIn)
            outlet = self.hub.gone.removeValue(forKey: standIn)?.outlet
            self.hub.observer?.memberLost(standIn)
        }
        guard let outlet else { return }
        outlet.name = owner.name
        guard let taken = self.hub.gone[owner.name]?.sender?.taken, self.hub.gone[owner.name]?.epoch == owner.epoch
        else {
            return self.hub.detach(outlet)
        }
        self.hub.gone[owner.name]?.outlet = outlet
        self.hub.gone[owner.name]?.state.onReclaimed()
        // Both have counted the same messages since the outlet began to.
        self.hub.gone[owner.name]?.takenBefore = taken - min(taken, outlet.appended)
        // A stand-in gets QoS 0 too, but nobody wants it later.
        self.hub.gone[owner.name]?.sender?.onPeerAway()
    }
}
