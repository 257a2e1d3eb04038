import DunlinClusterCore
import LocalBroker
import NIOCore
import Support

extension FailoverCoordinator: PeerRoutePolicy {}

extension FailoverCoordinator: LinkAdmission {
    var defersLinks: Bool { self.startupCheck != nil }

    /// Whether a promoted replica must still wait for its peers' reports. It may contain sessions that had already
    /// migrated away from its primary, and must not hand those out again.
    var delaysFirstSync: Bool { self.replacedPrimary != nil && !self.unreportedPeers.isEmpty }

    func helloDeferred(_ hello: LinkHello) {
        self.startupCheck?.onHello(hello)
        self.finishStartupCheckIfAllHeard()
    }

    func hasRetiredData(_ node: NodeID) -> Bool { self.members.isRefused(node) }

    func onOwnDataRetired() { self.members.onRefused() }

    func onRetired(_ directories: [RetiredDirectory]) { self.members.onRetired(directories) }

    func isMember(_ name: String) -> Bool { !self.isPromotedReplica(name) }

    func failoverRecord(of name: String, before epoch: UInt64) -> LinkHello.FailoverRecord? {
        self.core.failoverRecord(of: name, before: epoch)
    }
}

extension FailoverCoordinator: PeerLifecycle {
    func peerRestarted(_ former: LinkPeer) {
        self.endPromotedReplicas(at: former.name, hasLeft: true)
        // A node that restarts with its sessions needs no failover.
        guard self.startedEmpty(former.name) else { return }
        self.promotions?.onPeerLost(former.process, isDead: true, address: former.outgoing.address)
    }

    func willAddPeer(_ node: NodeID) {
        if !self.isPromotedReplica(node.name) { self.members.onProcess(node) }
        self.dismissPromotedReplica(of: node)
        self.backlogs.countUnsafe()
    }

    func shouldResume(_ node: NodeID, from retained: AbsentPeer?, wasUnreachable: Bool) -> Bool {
        // This may be a restart even if `retained` is nil, because the state of a process that is proven dead may have
        // passed to its promoted replica.
        if retained?.epoch != node.epoch, retained?.primary == nil { self.losePromotedReplicas(at: node.name) }
        if retained?.epoch != node.epoch, wasUnreachable || retained == nil, !self.isPromotedReplica(node.name) {
            self.backlogs.onUnknownProcess()
        }
        // Epoch 0 means that this node has not met the member before, so the backlog is for the new process.
        guard let earlier = retained, earlier.epoch != node.epoch, earlier.epoch > 0, earlier.primary == nil else {
            return true
        }
        let process: NodeID = NodeID(name: node.name, epoch: earlier.epoch)
        self.onProvenDead(process)
        // Sessions may have migrated away from the member without this node's knowledge.
        let mayBePartitioned: Bool =
            self.outbox?.isDurable == true
            && (self.hasUnresponsiveMembers || self.hub.peers.values.contains(where: \.outgoing.hasMissedHeartbeat))
        if !earlier.state.isAdopted, wasUnreachable || mayBePartitioned || self.isReplaced(process) {
            self.backlogs.redirect(earlier.sender, of: process, isOrphaned: self.startedEmpty(node.name))
        }
        guard self.startedEmpty(node.name) || self.inheritsBacklog(of: process) else {
            if mayBePartitioned, self.hasReplicas(node.name), !self.isReplaced(process) {
                self.outbox?.onRestarted(process, routes: earlier.routes)
            }
            return true
        }
        self.orphan(earlier, of: node.name)
        return false
    }

    func didAddPeer(_ node: NodeID) {
        if let peer: LinkPeer = self.hub.peers[node.name] { self.outbox?.onAdded(peer) }
        for primary in self.core.promotedReplicas.keys.sorted() where primary.name == node.name {
            self.connectPromotedReplica(of: primary)
        }
        self.promotions?.onAlive(node)
    }

    func onConnected() { self.replication?.beginIfDue() }

    func onReport(_ report: OutboxReport, from peer: LinkPeer) {
        peer.hasStorage = report.isDurable
        self.members.onReport(from: peer.process, isDurable: report.isDurable)
        self.outbox?.onReport(report, from: peer)
    }

    func onMembership(_ message: MembershipMessage, from peer: LinkPeer) {
        switch message {
        case .register(let json):
            self.members.onRegister(json, from: peer.name)
            self.outbox?.routeExchange.onAvailable(peer)
        case .routesRequest: self.outbox?.routeExchange.respond(to: peer)
        case .routes(let routes): self.outbox?.onRoutes(routes, areAll: true)
        case .routesEnd(let members): self.outbox?.routeExchange.onEnd(members, from: peer)
        }
    }

    func linkAnnounced(_ name: String) {
        self.dismissPromotedReplicas(at: name)
    }

    /// A primary's backlog is retained for as long as its replica node assumes that it may be alive.
    func retentionTime(for name: String) -> TimeAmount? {
        self.hasReplicas(name) ? PromotionCore.Settings().absenceMax : nil
    }

    func peerRemoved(_ peer: LinkPeer, isDead: Bool, hasLeft: Bool) {
        self.outbox?.onPeerLost(peer.process)
        self.endPromotedReplicas(at: peer.name, hasLeft: isDead)
        self.connectPromotedReplica(of: peer.process)
        self.members.onPeerLost(peer.process, hasLeft: hasLeft)
        if isDead { self.onProvenDead(peer.process) }
        self.promotions?.onPeerLost(peer.process, isDead: isDead, address: peer.outgoing.address)
    }

    func onDeferredDeath() { self.replication?.updateMembers() }

    func peerExpired(_ name: String, _ peer: AbsentPeer) {
        self.core.outdatedPromotedReplicas[name] = nil
        if name.isPromotedReplicaName { self.broker?.deletePosition(of: name) }
        if let primary = peer.primary { self.core.promotedReplicas[primary] = nil }
    }

    func isReplaced(_ node: NodeID) -> Bool { self.hasPromotedReplica(node) || self.hasFailedOver(node) }

    var hasOutbox: Bool { self.outbox?.isDurable == true }
}
