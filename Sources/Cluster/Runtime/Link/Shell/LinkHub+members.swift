import DunlinClusterCore
package import LocalBroker
import Logging
package import NIOCore
import Support

/// Membership changes. Each member has a link while it is alive, and its unacknowledged messages are kept for a while
/// after it is gone.
extension LinkHub {
    var process: NodeID { NodeID(name: self.configuration.name, epoch: self.configuration.epoch) }

    func isPeer(_ name: String) -> Bool { self.peers[name] != nil }

    /// A member with a link port is alive. This node maintains a link to it from now on.
    package func memberAlive(name: String, epoch: UInt64, address: SocketAddress) {
        guard !self.isStopping, name != self.configuration.name else { return }
        let wasUnreachable: Bool = self.absentPeers[name]?.isUnresponsive == true
        if let known = self.peers[name] {
            if known.epoch > epoch { return }
            known.deferredDeath.take()?.cancel()
            if known.epoch == epoch, known.outgoing.address == address { return }
            self.forget(known)
            if known.epoch < epoch { self.lifecycle?.peerRestarted(known) }
        }
        let node: NodeID = NodeID(name: name, epoch: epoch)
        self.lifecycle?.willAddPeer(node)
        var absent = self.absentPeers.removeValue(forKey: name)
        if self.lifecycle?.shouldResume(node, from: absent, wasUnreachable: wasUnreachable) == false { absent = nil }
        // A restarted peer starts a new stream to this node. This node's stream to the peer resumes at the position in
        // the peer's hello response.
        let previous = absent.flatMap { $0.epoch == epoch ? $0 : nil }
        let sender = absent?.sender ?? LinkSender(stream: self.nextStream(), limits: self.configuration.sender)
        let outlet = absent?.outlet ?? self.host.attach(peer: name)
        let outgoing = OutgoingLink(
            name: name,
            epoch: epoch,
            address: address,
            outlet: outlet,
            sender: sender,
            takenBefore: absent?.outlet == nil ? sender.taken : absent?.takenBefore ?? 0,
            hub: self
        )
        outgoing.primary = absent?.primary
        self.host.setAbsent(outlet, false)
        self.observer?.attached(peer: name, slot: outlet.slot)
        self.observer?.memberKnown(name, epoch: epoch)
        self.host.setLinked(outlet, false)
        let peer = LinkPeer(
            name: name,
            epoch: epoch,
            outgoing: outgoing,
            receiver: previous?.receiver ?? LinkReceiver(),
            table: previous?.table ?? PeerTable()
        )
        self.peers[name] = peer
        if let previous, previous.table.count > 0, !previous.hasOldRoutes {
            self.host.replaceRoutes(previous.table.all, of: outlet)
        } else {
            peer.oldRoutes = absent?.routes ?? []
        }
        // Report an empty table too, because its sequence number matters.
        if let previous { self.observer?.tableAdvanced(peer: name, to: previous.table.sequence) }
        self.lifecycle?.didAddPeer(node)
        if self.admission?.defersLinks != true { outgoing.connect() }
    }

    /// Gossip has declared a member dead.
    ///
    /// When a network partition heals, the suspicions on the isolated side expire, and its declarations of death reach
    /// nodes that were in contact all along. They are refuted within milliseconds. Acting on them would needlessly end
    /// links, replication and migrations, so a responsive member gets a moment to refute them.
    package func memberFailed(name: String, epoch: UInt64) {
        guard let peer = self.peers[name], peer.epoch == epoch, !peer.isDead, peer.outgoing.isResponsive else {
            return self.memberDeparted(name: name, epoch: epoch)
        }
        guard peer.deferredDeath == nil else { return }
        peer.deferredDeath = self.loop.assumeIsolated().scheduleTask(in: self.configuration.refutationMax) {
            [weak self] in
            guard let self else { return }
            self.enforceDeath(on: name)
        }
    }

    /// A member that was declared dead has not refuted that in time, or its link has broken.
    func enforceDeath(on name: String) {
        guard let peer = self.peers[name], peer.deferredDeath != nil else { return }
        self.memberDeparted(name: name, epoch: peer.epoch)
        self.lifecycle?.onDeferredDeath()
    }

    /// A member has failed or left. Its links are closed and its routes removed at once, except those of persistent
    /// sessions. Its unacknowledged messages are kept for a while, in case it returns.
    ///
    /// - Parameter hasLeft: it has left gracefully, so this process will not return.
    package func memberDeparted(name: String, epoch: UInt64, hasLeft: Bool = false) {
        guard !self.isStopping, let known = self.peers[name], known.epoch <= epoch else { return }
        self.forget(known)
        let isDead = hasLeft || known.isDead
        if isDead { self.absentPeers[name]?.state.onProvenDead() }
        if isDead { self.observer?.memberLost(name) }
        self.lifecycle?.peerRemoved(known, isDead: isDead, hasLeft: hasLeft)
    }

    /// A member's process is proven dead.
    func confirmDead(name: String, epoch: UInt64) {
        if let peer = self.peers[name], peer.epoch == epoch { peer.isDead = true }
        self.host.confirmDead(name: name, epoch: epoch)
    }

    func forget(_ peer: LinkPeer) {
        var sender = self.end(peer)
        let awaitedUntil: NIODeadline? = self.lifecycle?.onUnlinked(peer)
        var routes = peer.persistentRoutes
        routes += self.routePolicy?.additionalRoutes(of: peer, besides: routes) ?? []
        let shares = self.takeShares(of: &sender, all: false)
        peer.outlet.backing?.exclude(shares: shares)
        if routes.isEmpty {
            self.detach(peer.outlet)
        } else {
            peer.outlet.awaitedUntil = awaitedUntil
            self.host.setAbsent(peer.outlet, true)
            self.observer?.detached(peer: peer.name)
            self.host.replaceRoutes(routes, of: peer.outlet)
            peer.outlet.onPending = { [weak self] in self?.collect(forAbsent: peer.name) }
        }
        if shares.readableBytes > 0 { self.host.redispatch(shares) }
        self.absentPeers[peer.name] = AbsentPeer(
            epoch: peer.epoch,
            receiver: peer.receiver,
            table: peer.table,
            routes: routes,
            hasOldRoutes: !peer.oldRoutes.isEmpty,
            sender: sender,
            outlet: routes.isEmpty ? nil : peer.outlet,
            takenBefore: peer.outgoing.takenBefore,
            primary: peer.outgoing.primary,
            until: self.loop.now + (self.lifecycle?.retentionTime(for: peer.name) ?? self.configuration.absenceGrace)
        )
        self.onProgress()
    }

    /// Ends the links with a peer.
    ///
    /// - Returns: the sender, with every message that the peer has not acknowledged.
    private func end(_ peer: LinkPeer) -> LinkSender {
        self.peers[peer.name] = nil
        if let time = peer.outgoing.lastAcknowledged {
            self.lastContacts?[peer.process] = time
        }
        peer.deferredDeath.take()?.cancel()
        self.endRelaying(with: peer.name)
        peer.incoming?.close(.superseded)
        self.subscriptionBarrier.review()
        let sender = peer.outgoing.stopAndKeep()
        var counted = peer.statisticsNow
        // Omit the sender's counters, because the sender is retained and keeps them.
        counted.sender = LinkSender.Counters()
        self.past.addCounters(of: counted)
        return sender
    }

    /// Ends the links with a peer that another peer replaces.
    ///
    /// - Returns: the outlet, in which the broker now collects messages for the replacement.
    func surrender(_ peer: LinkPeer) -> PeerOutlet {
        // The sender can be dropped, because the replacement receives the same messages.
        let sender = self.end(peer)
        self.past.sender.add(sender.counters)
        self.observer?.detached(peer: peer.name)
        self.observer?.memberLost(peer.name)
        self.onProgress()
        return peer.outlet
    }

    /// No more messages are collected for a peer.
    func detach(_ outlet: PeerOutlet) {
        outlet.onPending = nil
        // Read the name first, because `host.detach` may keep the outlet under another name.
        let name: String = outlet.name
        self.host.detach(outlet)
        self.observer?.detached(peer: name)
    }

    /// Removes the messages for share groups that an absent member has not acknowledged.
    func takeShares(of sender: inout LinkSender, all: Bool) -> ByteBuffer {
        do throws(LinkError) {
            return try sender.takeShares(all: all)
        } catch {
            self.logUndecodable(error)
            return ByteBuffer()
        }
    }

    func logUndecodable(_ error: LinkError) {
        self.logger.error(
            "cannot decode messages queued for a peer; they may be lost; report this as a bug",
            metadata: ["error": "\(error)"]
        )
    }

    /// Moves the messages that were collected for an absent member's persistent sessions into its backlog.
    func collect(forAbsent name: String) {
        guard let outlet = self.absentPeers[name]?.outlet else { return }
        do throws(LinkError) {
            let (records, count) = outlet.take()
            // The adopted sessions have these messages, so they are not lost.
            if outlet.isRedundant,
                self.absentPeers[name]?.sender?.hasRoom(for: count, bytes: records.readableBytes) == false
            {
                self.absentPeers[name]?.outlet = nil
                return self.detach(outlet)
            }
            try self.absentPeers[name]?.sender?.enqueue(records, isBounded: outlet.backing != nil)
            if let primary = self.absentPeers[name]?.primary { self.keep(records, for: primary) }
        } catch {
            self.logUndecodable(error)
        }
    }

    /// Adds messages that were queued for an absent member's promoted replica to the member's own backlog, in case the
    /// member returns.
    func keep(_ records: ByteBuffer, for primary: NodeID) {
        guard self.absentPeers[primary.name]?.epoch == primary.epoch else { return }
        // The promoted replica has these messages, so a full backlog must not count them as lost.
        guard self.absentPeers[primary.name]?.sender?.hasRoom(for: 1, bytes: records.readableBytes) == true else {
            return
        }
        do throws(LinkError) {
            try self.absentPeers[primary.name]?.sender?.enqueue(records)
        } catch {
            self.logUndecodable(error)
        }
    }

    /// Creates a sender for a member that this process has never linked with. Other nodes may already have met it.
    func expect(_ name: String) {
        guard self.absentPeers[name]?.sender == nil else { return }
        let unmet = AbsentPeer(epoch: 0, until: self.loop.now + self.configuration.absenceGrace)
        self.absentPeers[name, default: unmet].sender = LinkSender(
            stream: self.nextStream(),
            limits: self.configuration.sender
        )
    }

    /// Restores the position up to which this node had stored a member's messages before it restarted.
    package func restore(_ position: PeerPosition) {
        self.absentPeers[position.name] = AbsentPeer(
            epoch: position.epoch,
            receiver: LinkReceiver(stream: position.stream, highest: position.sequence),
            // The positions of promoted replicas must expire. Each has a new name, so they would otherwise accumulate.
            until: position.name.isPromotedReplicaName
                ? self.loop.now + self.configuration.absenceGrace : .distantFuture
        )
    }

    func forgetPermanently(_ name: String, _ peer: AbsentPeer) {
        self.absentPeers[name] = nil
        self.lifecycle?.peerExpired(name, peer)
        if !self.isStopping { self.observer?.memberLost(name) }
        let process = NodeID(name: name, epoch: peer.epoch)
        self.discard(peer, of: name, isReplaced: self.lifecycle?.isReplaced(process) == true)
    }

    /// Discards a backlog, and counts the messages that exist nowhere else as lost.
    func discard(_ peer: AbsentPeer, of name: String, isReplaced: Bool = false) {
        if let outlet = peer.outlet { self.detach(outlet) }
        guard var sender = peer.sender else { return }
        defer { self.past.sender.add(sender.counters) }
        let disposal: AbsentPeerState.Disposal = peer.state.disposal(
            isReplaced: isReplaced,
            isInOutbox: peer.outlet?.backing != nil
        )
        guard disposal != .storedElsewhere else { return }
        // Reassign the remaining share group messages, which had to stay in the backlog while the member might return.
        let shares = self.takeShares(of: &sender, all: true)
        if shares.readableBytes > 0, !self.isStopping { self.host.redispatch(shares) }
        // Nothing is lost if there is an outbox, which releases a backlog only if no persistent session needs it.
        // Retained messages are synchronized separately.
        guard disposal == .lost, self.lifecycle?.hasOutbox != true else { return }
        OutgoingLink.report(lost: sender.onPeerLost(), for: name, self)
    }

    /// The counters for members that are gone.
    var countedBefore: LinkStatistics {
        var counted = self.past
        for peer in self.absentPeers.values { counted.sender.add(peer.sender?.counters ?? LinkSender.Counters()) }
        return counted
    }
}
