import LocalBroker
import Logging
import NIOCore

/// A stand-in as another node knows it.
struct KnownStandIn {
    let notice: StandInNotice
    /// The member in whose process it is.
    let host: String
    /// It has ended.
    var isOver = false
    /// Another one of the same owner, which counts if this one ends before it is done.
    var rival: (notice: StandInNotice, host: String)?
}

/// Stand-ins of dead members. To its peers a stand-in is the member itself after a restart: it gets what was kept for the
/// member, from where the copy ends.
///
/// The member may live behind a broken network. Then what the stand-in gets is kept for the member too, and the two never
/// are peers at a time.
extension LinkHub {
    /// How many successors are remembered, the latest ones: nodes come and go.
    private static let successorsMax = 1_000
    /// How long something is kept for the stand-in of a process whose node has begun anew.
    private static let orphanTime = TimeAmount.minutes(1)

    /// A member, or this node itself, has opened its copy of what a dead one had stored.
    func onStandIn(_ notice: StandInNotice, at host: String) {
        guard !self.isStopping, notice.node.name != self.configuration.name, notice.owner != self.standsInFor else {
            return
        }
        if self.hasSuccessor(notice.owner) {
            // The host was away while another one had a stand-in. What its copy has is out of date.
            self.outdatedStandIns[host, default: []].insert(notice.node)
            return self.dismissStandIns(at: host)
        }
        // Two nodes may have copies, as a former backup may not know that it is none any more. The newer copy counts.
        if let other = self.standIns[notice.owner], other.notice.node != notice.node {
            // Of several backups each has all that was acknowledged, and the one goes on that takes the sessions over for good.
            let rank = { (notice: StandInNotice, host: String) in
                (notice.isOwnerDead && self.hasSeveralCopies(notice.owner.name) ? 1 : 0, notice.batch, host)
            }
            if !other.isOver, other.host != host, rank(other.notice, other.host) > rank(notice, host) {
                // Its host may have heard of the other one's death before this node.
                self.standIns[notice.owner]?.rival = (notice, host)
                return
            }
            self.replace(other)
        }
        self.standIns[notice.owner] = KnownStandIn(notice: notice, host: host)
        self.meetStandIn(of: notice.owner)
        self.observer?.standInKnown(notice.node.name, of: notice.owner)
    }

    /// Tells a member which of its stand-ins are out of date, as soon as there is a link to it: its own may have been quicker.
    func dismissStandIns(at host: String) {
        guard self.knowsStandIns(host), let nodes = self.outdatedStandIns.removeValue(forKey: host) else { return }
        for node in nodes.sorted() {
            self.send(control: TakeoverMessage.standInOver(node, isDone: false).encode(), to: host)
        }
    }

    /// Whether there is a link to a peer whose release has stand-ins.
    func knowsStandIns(_ peer: String) -> Bool {
        (self.peers[peer]?.outgoing.feed?.version).map { $0 >= LinkProtocol.copiesSince } ?? false
    }

    /// There is a better stand-in. If the owner may be alive, messages are collected for it again, and the new one gets them
    /// from there: two that collect would each keep them for the owner.
    private func replace(_ standIn: KnownStandIn) {
        let node = standIn.notice.node
        if self.gone[standIn.notice.owner.name]?.epoch == standIn.notice.owner.epoch {
            self.takeBack(from: node.name, for: standIn.notice.owner)
        } else if !standIn.isOver {
            self.memberGone(name: node.name, epoch: node.epoch, hasLeft: true)
        } else {
            // Its host is taken for gone. From now on no news of that one would end the wait for it.
            self.loseStandIn(node.name)
        }
    }

    /// A stand-in has ended.
    ///
    /// - Parameter isDone: all its sessions are at other nodes. Otherwise its owner has them.
    func onStandInOver(_ node: NodeID, isDone: Bool) {
        for (owner, known) in self.standIns where known.rival?.notice.node == node { self.standIns[owner]?.rival = nil }
        guard let known = self.standIns.values.first(where: { $0.notice.node == node }) else { return }
        let owner = known.notice.owner
        self.standIns[owner]?.isOver = true
        if isDone { self.note(known.notice.successor, of: owner) }
        // No other stand-in will need what was kept for it.
        if isDone, self.orphaned[owner]?.outlet == nil { self.orphaned[owner] = nil }
        if isDone, let gone = self.gone[owner.name], gone.epoch == owner.epoch, gone.isDead, gone.outlet == nil {
            self.gone[owner.name] = nil
        }
        // The host may hear of the owner's return before this node does. No client must go on with half a session then.
        if !isDone, let gone = self.gone[owner.name], gone.epoch == owner.epoch, gone.isSilent {
            self.observer?.standInDismissed(node.name)
        }
        self.memberGone(name: node.name, epoch: node.epoch, hasLeft: true)
        // Its host may have been taken for gone before.
        self.loseStandIn(node.name)
        if isDone { self.removeRoutes(ofStandIn: node.name) }
        if self.gone[node.name] == nil { self.standIns[owner] = nil }
        if isDone { self.observer?.sessionsMoved(from: owner) } else { self.turnToRival(of: known) }
    }

    /// The last changes of a stand-in's table may not have come. Messages for share groups must not wait for it.
    private func removeRoutes(ofStandIn name: String) {
        self.collect(forGone: name)
        guard let outlet = self.gone[name]?.outlet.take(), var sender = self.gone[name]?.sender else { return }
        self.detach(outlet)
        let shares = self.takeShares(of: &sender, all: false)
        self.gone[name]?.sender = sender
        self.gone[name]?.routes = []
        if shares.readableBytes > 0 { self.host.redispatch(shares) }
    }

    /// Has this node's publishers wait until the sessions of its own stand-in are at nodes with backups, for a bounded time.
    func awaitCopies(of standIn: String) {
        self.uncopied.insert(standIn)
        self.loop.assumeIsolated().scheduleTask(in: Self.standInPatience) { [weak self] in self?.onCopied(standIn) }
    }

    func onCopied(_ standIn: String) {
        if self.uncopied.remove(standIn) != nil { self.peers[standIn]?.outgoing.reportProgress() }
    }

    func turnToRival(of standIn: KnownStandIn) {
        self.standIns[standIn.notice.owner]?.rival = nil
        guard let (notice, host) = standIn.rival, self.peers[host] != nil else { return }
        self.onStandIn(notice, at: host)
    }

    /// A peer has said whose sessions have moved by stand-ins that this node may not have heard of.
    func onSuccessors(_ successors: [String: LinkHello.Successor], from peer: String) {
        for (name, successor) in successors where self.peers[name]?.epoch != successor.epoch {
            self.note(successor, of: NodeID(name: name, epoch: successor.epoch))
        }
        self.peers[peer]?.hasToldStandIns = true
    }

    private func note(_ successor: LinkHello.Successor, of owner: NodeID) {
        guard self.successors[owner.name].map({ $0.epoch <= owner.epoch }) ?? true else { return }
        self.successors[owner.name] = successor
        guard self.successors.count > Self.successorsMax else { return }
        if let oldest = self.successors.min(by: { $0.value.epoch < $1.value.epoch }) {
            self.successors[oldest.key] = nil
        }
    }

    /// Whether a member's sessions have moved to other nodes by a stand-in that is over.
    func hasSuccessor(_ owner: NodeID) -> Bool { self.successors[owner.name].map { $0.epoch >= owner.epoch } ?? false }

    /// Whether another member has opened a copy of the owner that is not older than this node's.
    ///
    /// - Parameter batch: the last one in the copy here.
    func isOpenElsewhere(_ owner: NodeID, since batch: UInt64) -> Bool {
        guard let known = self.standIns[owner], !known.isOver else { return false }
        return known.host != self.configuration.name && known.notice.batch >= batch
    }

    /// The copies that are open at any node, or about to be at this one.
    var openCopies: [NodeID: LinkHello.Successor] {
        self.standIns.filter { !$0.value.isOver }.mapValues(\.notice.successor).merging(self.opening) {
            $0.batch < $1.batch ? $1 : $0
        }
    }

    /// What a node has to know that is back in a new boot epoch.
    func successor(of name: String, before epoch: UInt64) -> LinkHello.Successor? {
        (self.openCopies.filter { $0.key.name == name }.map(\.value) + (self.successors[name].map { [$0] } ?? []))
            .filter { $0.epoch < epoch }.max { ($0.epoch, $0.batch) < ($1.epoch, $1.batch) }
    }

    func isStandIn(_ name: String) -> Bool { self.standIns.values.contains { $0.notice.node.name == name } }

    /// Whether the member's process has a stand-in.
    func isStoodInFor(_ owner: NodeID) -> Bool { self.standIns[owner].map { !$0.isOver } ?? false }

    /// Whether a member that is back has not accepted this node's link yet. Its former sessions may be at a stand-in that is not
    /// known here, and then their routes are still needed.
    func mayBeTakenOver(_ peer: LinkPeer) -> Bool {
        peer.outgoing.connects == 0 && peer.outgoing.owner == nil && self.hasCopies(peer.name)
    }

    /// The member was back before this node had heard of the stand-in. What waits for its last process is the stand-in's.
    private func reclaim(for owner: NodeID) {
        guard let known = self.standIns[owner], let peer = self.peers[owner.name], peer.epoch > owner.epoch,
            peer.outgoing.connects == 0, self.peers[known.notice.node.name] == nil,
            self.gone[known.notice.node.name]?.owner != owner, self.orphaned[owner] == nil
        else { return }
        self.forget(peer)
        self.gone[owner.name]?.epoch = owner.epoch
        self.memberAlive(name: owner.name, epoch: peer.epoch, address: peer.outgoing.address)
    }

    /// A node has begun anew, without what was kept for its last process. A stand-in may need that.
    func orphan(_ peer: GonePeer, of name: String) {
        var peer = peer
        peer.until = self.loop.now + Self.orphanTime
        let owner = NodeID(name: name, epoch: peer.epoch)
        peer.outlet?.name = StandIn.name(of: owner, at: self.configuration.name)
        peer.outlet?.onPending = { [weak self] in self?.collect(forOrphan: owner) }
        self.orphaned[owner] = peer
        self.meetStandIn(of: owner)
    }

    private func collect(forOrphan owner: NodeID) {
        guard let outlet = self.orphaned[owner]?.outlet else { return }
        do throws(LinkError) {
            try self.orphaned[owner]?.sender?.enqueue(outlet.take().records)
        } catch {
            self.logger.error(
                "cannot decode messages queued for a peer; they may be lost; report this as a bug",
                metadata: ["error": "\(error)"]
            )
        }
    }

    /// Whether a member is gone and may have messages for sessions of dead nodes.
    var hasSilentMembers: Bool { self.gone.values.contains(where: \.isSilent) }

    /// Members that may have a stand-in or a newer copy of a node, and have not said so: they are silent, or have just come
    /// back.
    var untoldMembers: [NodeID] {
        self.gone.filter(\.value.isSilent).map { NodeID(name: $0, epoch: $1.epoch) } + self.untoldPeers
    }

    /// Those of them that are peers.
    var untoldPeers: [NodeID] {
        self.peers.values.filter { peer in
            let hasCopies = (peer.outgoing.feed?.version).map { $0 >= LinkProtocol.copiesSince } ?? true
            return !peer.hasToldStandIns && hasCopies && !self.isStandIn(peer.name)
        }.map { NodeID(name: $0.name, epoch: $0.epoch) }
    }

    /// Makes the stand-in a peer, unless the member itself is one.
    func meetStandIn(of owner: NodeID) {
        self.reclaim(for: owner)
        guard let known = self.standIns[owner], !known.isOver, self.peers[owner.name]?.epoch != owner.epoch,
            let address = self.address(of: known)
        else { return }
        let node = known.notice.node
        // It is known already if its host was restarted.
        if self.peers[node.name] == nil, self.gone[node.name]?.owner != owner {
            self.gone[node.name] = self.inherit(from: owner, as: node, isOwnerDead: known.notice.isOwnerDead)
        }
        self.memberAlive(name: node.name, epoch: node.epoch, address: address)
    }

    private func address(of known: KnownStandIn) -> SocketAddress? {
        let host = known.host == self.configuration.name ? self.ownAddress : self.peers[known.host]?.outgoing.address
        guard var address = host else { return nil }
        address.port = Int(known.notice.port)
        return address
    }

    /// What is kept for a gone member, for its stand-in.
    private func inherit(from owner: NodeID, as node: NodeID, isOwnerDead: Bool) -> GonePeer? {
        self.collect(forOrphan: owner)
        if let orphan = self.orphaned.removeValue(forKey: owner) { return self.passOn(orphan, of: owner, to: node) }
        // A later process may have died before it had the sessions.
        guard let epoch = self.gone[owner.name]?.epoch, epoch >= owner.epoch else { return nil }
        self.collect(forGone: owner.name)
        // If the owner lives it needs all of this, too. So does the next stand-in if this one dies.
        let isKept = !isOwnerDead || self.hasSeveralCopies(owner.name)
        if isKept { self.expect(owner.name) }
        if isOwnerDead { self.onProvenDead(owner) }
        guard let gone = self.gone[owner.name] else { return nil }
        if isKept { self.gone[owner.name]?.outlet = nil } else { self.gone[owner.name] = nil }
        self.gone[owner.name]?.isPassedOn = true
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
            until: self.loop.now + self.configuration.goneGrace
        )
    }

    /// Routes of sessions that the stand-in's copy does not have, but that the owner has if it lives. A session that was on
    /// its way there when the node fell silent is the most likely one.
    ///
    /// - Parameter known: the routes that the stand-in has itself.
    func routesOfOwner(of standIn: LinkPeer, besides known: [TableChange]) -> [TableChange] {
        guard let owner = standIn.outgoing.owner, let gone = self.gone[owner.name], gone.epoch == owner.epoch,
            !gone.isDead
        else { return [] }
        let filters = Set(known.map(\.filter))
        // The stand-in would have no member of a share group for such a message.
        return gone.routes.filter { !$0.isShared && !filters.contains($0.filter) }
    }

    /// Messages were taken over for a stand-in. The member gets them too if it was not dead.
    func keep(_ records: ByteBuffer, for owner: NodeID) {
        guard self.gone[owner.name]?.epoch == owner.epoch else { return }
        do throws(LinkError) {
            try self.gone[owner.name]?.sender?.enqueue(records)
        } catch {
            self.logger.error(
                "cannot decode messages queued for a peer; they may be lost; report this as a bug",
                metadata: ["error": "\(error)"]
            )
        }
    }

    /// The member was not dead: its messages are collected for itself again.
    func dismissStandIn(of owner: NodeID) {
        if self.successors[owner.name]?.epoch == owner.epoch { self.successors[owner.name] = nil }
        guard let node = self.standIns[owner]?.notice.node else { return }
        self.observer?.standInDismissed(node.name)
        self.takeBack(from: node.name, for: owner)
    }

    /// From now on messages are collected for the member again, and not for its stand-in.
    private func takeBack(from standIn: String, for owner: NodeID) {
        var outlet: PeerOutlet?
        if let peer = self.peers[standIn] {
            outlet = self.surrender(peer)
        } else if self.gone[standIn]?.owner == owner {
            self.collect(forGone: standIn)
            outlet = self.gone.removeValue(forKey: standIn)?.outlet
            self.observer?.memberLost(standIn)
        }
        guard let outlet else { return }
        outlet.name = owner.name
        guard let taken = self.gone[owner.name]?.sender?.taken, self.gone[owner.name]?.epoch == owner.epoch else {
            return self.detach(outlet)
        }
        self.gone[owner.name]?.outlet = outlet
        self.gone[owner.name]?.isPassedOn = false
        // Both have counted the same messages since the outlet began to.
        self.gone[owner.name]?.takenBefore = taken - min(taken, outlet.appended)
        // A stand-in gets QoS 0 too, but nobody wants it later.
        self.gone[owner.name]?.sender?.onPeerAway()
    }
}
