internal import NIOCore
internal import Support

/// Applies messages to the member table. The rules are those of memberlist's `aliveNode`, `suspectNode` and `deadNode`
/// (state.go), extended to recognise restarts by their boot epochs.
extension GossipCore {
    mutating func onMessage(_ message: GossipMessage, from source: NodeAddress) {
        switch message {
        case .ping(let ping): self.onPing(ping, from: source)
        case .indirectPing(let ping): self.onIndirectPing(ping, from: source)
        case .ack(let sequence, _): self.onAck(sequence)
        case .nack(let sequence): self.onNack(sequence)
        case .suspect where self.isClaimant(source), .dead where self.isClaimant(source): self.statistics.ignored += 1
        case .suspect(let accusation): if self.isRefutable(accusation.incarnation) { self.merge(suspect: accusation) }
        case .dead(let accusation): if self.isRefutable(accusation.incarnation) { self.merge(dead: accusation) }
        case .alive(let alive): self.merge(alive: alive)
        case .user(let payload): self.onUserMessage(payload)
        case .pushPull, .error: self.statistics.ignored += 1
        }
    }

    // MARK: Alive

    mutating func merge(alive: Alive) {
        guard !alive.node.isEmpty, alive.node.utf8.count <= Self.nameBytesMax, alive.meta.count <= SerfTags.bytesMax,
            alive.incarnation <= Self.incarnationMax, alive.port != 0,
            let versions = VersionVector(validating: alive.versions), VersionVector.areCompatible([.own, versions]),
            let address = NodeAddress(bytes: alive.address, port: alive.port), !address.isUnspecified
        else {
            self.statistics.ignored += 1
            return
        }
        if alive.node == self.name { return self.merge(aliveAboutMe: alive, address) }
        guard self.isAllowed(address) else {
            self.statistics.publicAddressesDropped += 1
            if self.peers[alive.node] == nil {
                self.notice(.addressRefused(name: alive.node, address: address.description))
            }
            return
        }
        let known = self.peers[alive.node]
        // Most alive messages bring nothing new. Checking that first saves decoding the tags.
        if let known, known.state == .alive, alive.incarnation <= known.incarnation, alive.meta == known.meta { return }
        let claim = Peer(alive, address, versions, now: self.now)
        if let known {
            self.merge(claim, over: known)
        } else {
            self.add(claim)
        }
    }

    private mutating func add(_ peer: Peer) {
        guard !self.predatesRemoval(peer) else {
            self.statistics.ignored += 1
            return
        }
        guard self.peers.count < self.settings.membersMax else {
            self.statistics.ignored += 1
            self.notice(.memberLimit(self.settings.membersMax))
            return
        }
        self.store(peer)
        self.tombstones.removeAll(where: { $0.name == peer.name })
        self.probeList.insert(peer.name, using: &self.generator)
        self.broadcastAlive(peer)
        self.emit(.joined(peer.member))
    }

    private mutating func merge(_ claim: Peer, over known: Peer) {
        if let old = known.bootEpoch, let new = claim.bootEpoch, old != new {
            // The node has restarted, normally with a higher boot epoch and a higher incarnation. If its clock was set
            // back, the boot epoch is lower, but the incarnation is higher because the node has refuted what the
            // cluster remembered. So the incarnation decides, and the epoch breaks ties. If an increase in either
            // number were enough, two runs could keep replacing each other, and the alive message of a dead run would
            // circulate forever.
            let isNewer = (claim.incarnation, new) > (known.incarnation, old)
            if known.isActive, claim.address != known.address {
                return self.onClaim(claim, against: known, isNewer: isNewer)
            }
            guard isNewer else {
                self.statistics.ignored += 1
                return
            }
            return self.replace(known, by: claim)
        }
        // At the highest incarnation a member cannot announce a higher one, so an equal incarnation refutes.
        let refutesAtMax = claim.incarnation == Self.incarnationMax && (known.state == .suspect || known.state == .dead)
        guard claim.incarnation > known.incarnation || refutesAtMax && claim.incarnation == known.incarnation else {
            return
        }
        guard claim.address == known.address || !known.isActive else {
            self.emitConflict(known.name, holder: known.address, claimant: claim.address)
            return
        }
        self.revive(known, as: claim)
    }

    mutating func replace(_ known: Peer, by claim: Peer) {
        self.suspicions[known.name] = nil
        self.store(claim)
        self.broadcastAlive(claim)
        if known.isActive {
            self.emit(.replaced(old: known.member, new: claim.member))
        } else {
            self.emit(.joined(claim.member))
        }
    }

    private mutating func revive(_ known: Peer, as claim: Peer) {
        self.suspicions[known.name] = nil
        var peer = claim
        peer.intentTime = known.intentTime
        peer.roundTrip = known.roundTrip
        if known.address == peer.address { peer.addressCheck = known.addressCheck }
        if known.state == .alive { peer.since = known.since }
        self.store(peer)
        self.broadcastAlive(peer)
        if !known.isActive {
            self.emit(.joined(peer.member))
        } else if known.state == .suspect || known.meta != peer.meta {
            self.emit(.updated(peer.member))
        }
    }

    private mutating func broadcastAlive(_ peer: Peer) {
        self.broadcast(.member(peer.name), GossipMessage.alive(peer.alive).encoded())
    }

    /// Handles an alive message with this node's name. The message is an echo of this node's own, or describes an
    /// earlier run of this node or another node with the same name.
    private mutating func merge(aliveAboutMe alive: Alive, _ address: NodeAddress) {
        guard self.phase == .running else { return }
        // Every run of this node has a boot epoch, so a message without one describes another node. Report the conflict
        // here, because a Serf agent, whose incarnations begin at 1, does not pass the next check.
        if address != self.settings.address, EarlierStart(alive).bootEpoch == nil {
            self.emitConflict(self.name, holder: self.settings.address, claimant: address)
        }
        guard alive.incarnation >= self.incarnation else { return }
        let isSame = address == self.settings.address && alive.meta == self.meta
        if isSame, alive.incarnation == self.incarnation { return }
        if address == self.settings.address, !self.hasMergedPeerState { return }
        let own = self.settings
        let earlier = EarlierStart(alive)
        if address != own.address, self.startedAfter(earlier, at: address) {
            self.checkHolder(at: address, earlier, isEstablished: false, then: nil)
            return
        }
        if address != own.address { self.emitConflict(self.name, holder: own.address, claimant: address) }
        self.statistics.refutations += 1
        self.raiseIncarnation(above: alive.incarnation)
    }

    /// Reports two nodes with the same name. Reports are rate-limited, since both nodes keep sending until one yields.
    ///
    /// - Returns: whether this call reported the conflict.
    @discardableResult
    mutating func emitConflict(_ name: String, holder: NodeAddress, claimant: NodeAddress) -> Bool {
        let now = self.now
        self.conflicts = self.conflicts.filter { now - $0.value < .seconds(30) }
        guard self.conflicts[name] == nil, self.conflicts.count < Self.conflictsMax else { return false }
        self.conflicts[name] = now
        self.emit(
            .nameConflict(
                name: name,
                holder: holder.description,
                claimant: claimant.description,
                localIsRefused: false
            )
        )
        return true
    }

    // MARK: Suspect and dead

    /// Whether an accusation's incarnation is below the maximum, so that the member can refute it with a higher one.
    /// Other accusations are ignored, or a single forged packet could have a live member declared dead. This node's own
    /// observations count at any incarnation.
    mutating func isRefutable(_ incarnation: UInt32) -> Bool {
        if incarnation < Self.incarnationMax { return true }
        self.statistics.ignored += 1
        return false
    }

    mutating func merge(suspect accusation: Accusation) {
        if accusation.node == self.name { return self.refute(accusation) }
        guard var peer = self.peers[accusation.node] else { return }
        if peer.state == .left { return self.notifyOfLeave(peer, accusation) }
        guard accusation.incarnation >= peer.incarnation else { return }
        if accusation.incarnation == peer.incarnation, var suspicion = self.suspicions[peer.name] {
            guard suspicion.confirm(from: accusation.from) else { return }
            self.keep(suspicion, of: peer.name)
            self.broadcast(.member(peer.name), GossipMessage.suspect(accusation).encoded())
            return
        }
        // A higher incarnation starts a new suspicion with a full timeout. The member has refuted the previous one,
        // although this node missed the refutation.
        guard peer.isActive else { return }
        let wasAlive = peer.state == .alive
        let suspicion = Suspicion(
            from: accusation.from,
            members: self.clusterSize,
            profile: self.profile,
            isDynamic: self.settings.usesLifeguard,
            now: self.now
        )
        self.keep(suspicion, of: peer.name)
        peer.state = .suspect
        peer.since = self.now
        peer.incarnation = accusation.incarnation
        self.store(peer)
        self.broadcast(.member(peer.name), GossipMessage.suspect(accusation).encoded())
        if wasAlive { self.emit(.suspected(peer.member)) }
    }

    mutating func merge(dead accusation: Accusation) {
        if accusation.node == self.name { return self.refute(accusation) }
        guard var peer = self.peers[accusation.node], accusation.incarnation >= peer.incarnation, peer.isActive
        else { return }
        self.suspicions[peer.name] = nil
        peer.state = accusation.isLeave ? .left : .dead
        peer.since = self.now
        peer.incarnation = accusation.incarnation
        self.store(peer)
        self.broadcast(.member(peer.name), GossipMessage.dead(accusation).encoded())
        self.emit(accusation.isLeave ? .left(peer.member) : .failed(peer.member))
    }

    /// Refutes a report that this node is suspect or dead by raising its incarnation. Until this node has met another
    /// member, such reports concern an earlier run and are ignored. The first push/pull supplies that run's numbers,
    /// and no member may learn of this run before then.
    private mutating func refute(_ accusation: Accusation) {
        guard self.phase == .running, self.hasMergedPeerState else { return }
        if accusation.incarnation >= self.incarnation {
            self.statistics.refutations += 1
            self.worsenHealth(by: 1)
            self.notice(.selfAccused(by: accusation.from, incarnation: accusation.incarnation))
            self.raiseIncarnation(above: accusation.incarnation)
            // In a small cluster, the refutation goes to all members at once, including the accuser.
            if self.isSmallCluster { return }
        }
        // Gossip to a few random members may miss the accuser. An accuser that names an earlier incarnation has already
        // missed a refutation, which will not be repeated. So the accuser is told directly.
        self.correct(accusation.from, GossipMessage.alive(self.ownAlive))
    }

    /// Notifies an accuser that the member it suspects has left. The accuser missed the leave, and its suspicion would
    /// be neither confirmed nor refuted.
    private mutating func notifyOfLeave(_ peer: Peer, _ accusation: Accusation) {
        // Send nothing if the leave is still being gossiped, because that gossip will reach the accuser too.
        guard accusation.incarnation <= peer.incarnation, !self.queue.contains(.member(peer.name)) else { return }
        let leave = Accusation(incarnation: peer.incarnation, node: peer.name, from: peer.name)
        self.correct(accusation.from, GossipMessage.dead(leave))
    }

    /// Sends an accuser the message that it missed.
    private mutating func correct(_ accuser: String, _ updates: GossipMessage) {
        guard let peer = self.peers[accuser], peer.isActive, self.corrections.take(self.now) else { return }
        self.transmit([updates.encoded()], to: peer)
    }

    private mutating func keep(_ suspicion: Suspicion, of name: String) {
        if self.suspicions.isEmpty { self.suspicionsUntil = .distantFuture }
        self.suspicions[name] = suspicion
        self.suspicionsUntil = min(self.suspicionsUntil, suspicion.deadline(witnesses: suspicion.expected))
    }

    /// When the next suspicion may expire. The time can be too early, if that suspicion has been refuted, but is never
    /// too late. It is normally a cached value, because it is read after every packet and a large cluster may have
    /// hundreds of suspicions.
    var nextSuspicionEnd: NIODeadline {
        // With few members left to confirm them, suspicions expire sooner, so each one must be checked.
        let accusersMax = max(0, self.profile.suspicionMultiplier - 2) + 1
        if self.aliveCount >= 2 * accusersMax { return self.suspicionsUntil }
        return self.suspicions.reduce(self.suspicionsUntil) { min($0, self.deadline(of: $1.key, $1.value)) }
    }

    func deadline(of name: String, _ suspicion: Suspicion) -> NIODeadline {
        suspicion.deadline(witnesses: self.witnesses(against: name, suspicion))
    }

    mutating func expireSuspicions() {
        guard self.nextSuspicionEnd <= self.now else { return }
        let due = self.suspicions.filter { self.deadline(of: $0.key, $0.value) <= self.now }.keys
        for name in due.sorted() {
            guard let peer = self.peers[name] else { continue }
            self.merge(dead: Accusation(incarnation: peer.incarnation, node: name, from: self.name))
        }
        self.suspicionsUntil = self.suspicions.values.reduce(.distantFuture) {
            min($0, $1.deadline(witnesses: $1.expected))
        }
    }

    /// The number of members that are alive and could still confirm a suspicion.
    private func witnesses(against suspect: String, _ suspicion: Suspicion) -> Int {
        // Skip the exact count if there are enough witnesses even with all accusers alive, as there nearly always are.
        let lowerBound = self.aliveCount - suspicion.accusers.count
        if lowerBound >= suspicion.expected { return lowerBound }
        let aliveAccusers = suspicion.accusers.count { $0 != suspect && self.peers[$0]?.state == .alive }
        let own = suspicion.accusers.contains(self.name) ? 0 : 1
        return self.aliveCount - aliveAccusers + own
    }
}
