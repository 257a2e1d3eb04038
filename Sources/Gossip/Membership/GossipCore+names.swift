internal import NIOCore

/// A process that claims the name of a live member from another address.
struct NameClaimant: Sendable {
    enum State: Sendable {
        /// The claimant's incarnation is too low to replace the member.
        case outranked
        /// The member is being asked whether it still runs.
        case checking
        case refused
    }

    var claim: Peer
    var holderEpoch: UInt64?
    var state: State = .outranked
}

/// Distinguishes a node that has changed its address from two live nodes with the same name. `docs/internals/gossip.md`
/// has the rules.
extension GossipCore {
    /// The maximum number of members that are asked which node they know under this node's name.
    private static let witnessesMax: Int = 64

    // MARK: Another member's name

    /// Handles a process that claims a live member's name. The member keeps its name for as long as it responds.
    mutating func onClaim(_ claim: Peer, against holder: Peer, isNewer: Bool) {
        var claimant = NameClaimant(claim: claim, holderEpoch: holder.bootEpoch)
        if let known = self.claimants[holder.name], known.holderEpoch == holder.bootEpoch {
            if known.state == .checking, known.claim.incarnation > claim.incarnation { return }
            if known.state == .checking || known.claim.bootEpoch == claim.bootEpoch { claimant.state = known.state }
        }
        if claimant.state == .outranked, isNewer {
            claimant.state = .checking
            self.probeHolder(of: holder.name, at: holder.address, for: .incumbent(holder.name))
        }
        if claimant.state == .refused {
            self.emitConflict(holder.name, holder: holder.address, claimant: claim.address)
        }
        self.claimants[holder.name] = claimant
    }

    mutating func onIncumbentChecked(_ name: String, isAlive: Bool) {
        guard let claimant = self.claimants[name], claimant.state == .checking else { return }
        self.claimants[name]?.state = .refused
        guard let holder = self.peers[name], holder.bootEpoch == claimant.holderEpoch else { return }
        if isAlive {
            self.emitConflict(name, holder: holder.address, claimant: claimant.claim.address)
        } else {
            self.claimants[name] = nil
            self.replace(holder, by: claimant.claim)
        }
    }

    /// Whether a packet comes from a process that claims a live member's name. Accusations from such a process are
    /// ignored: they identify members only by name, so they may concern another cluster that uses the same names.
    func isClaimant(_ source: NodeAddress) -> Bool {
        self.claimants.values.contains { $0.claim.address == source }
            && !self.peers.values.contains { $0.isActive && $0.address == source }
    }

    /// Whether an entry has a known member's name, but describes a different process at a different address.
    func hasSameName(_ alive: Alive) -> Bool {
        guard let known = self.peers[alive.node] else { return false }
        return known.address != NodeAddress(bytes: alive.address, port: alive.port)
            && known.bootEpoch != EarlierStart(alive).bootEpoch
    }

    private mutating func probeHolder(of name: String, at address: NodeAddress, for purpose: StreamPurpose) {
        let ping = GossipMessage.ping(Ping(sequence: 1, target: name)).encoded()
        self.open(purpose, to: address, ping, timeout: self.profile.probeTimeout * 2)
    }

    // MARK: This node's name

    /// Looks for another holder of this node's name in a member list.
    ///
    /// - Returns: whether another holder was found. The list may then belong to another cluster, and must not be
    ///   merged.
    mutating func findsRival(in exchange: PushPull) -> Bool {
        guard let sender = exchange.entries.first?.alive else { return false }
        let isFromPeer = self.peers[sender.node] != nil && !self.hasSameName(sender)
        if isFromPeer { self.disowningPeers.remove(sender.node) }
        let live = exchange.entries.filter { $0.state <= MemberState.suspect.rawValue }.map(\.alive)
        guard let entry = live.first(where: { $0.node == self.name }),
            let address = NodeAddress(bytes: entry.address, port: entry.port), address != self.settings.address,
            self.isAllowed(address)
        else { return false }
        let rival = EarlierStart(entry)
        guard let epoch = rival.bootEpoch else { return false }
        if let previous = self.previousRun, previous.bootEpoch == epoch {
            // The process that this node replaced may only have been unreachable. If a peer lists it with a higher
            // incarnation, it may have taken the name back while this node was unresponsive.
            guard isFromPeer, rival.incarnation > previous.incarnation else { return false }
        }
        if isFromPeer { self.disowningPeers.insert(sender.node) }
        let listed = Set(live.filter { !self.hasSameName($0) }.map(\.node))
        let isSameCluster = sender.node != self.name && self.activePeerNames.allSatisfy(listed.contains)
        let source = NodeAddress(bytes: sender.address, port: sender.port).flatMap { self.isAllowed($0) ? $0 : nil }
        self.checkHolder(
            at: address,
            rival,
            isEstablished: isSameCluster && self.startedAfter(rival, at: address),
            then: source.map { Pending(address: $0, seed: nil) }
        )
        return true
    }

    /// Whether this node started after the rival. The address breaks ties, so that both nodes reach the same result.
    func startedAfter(_ rival: EarlierStart, at address: NodeAddress) -> Bool {
        rival.bootEpoch.map { ($0, address.description) < (self.bootEpoch, self.settings.address.description) } ?? false
    }

    private var activePeerNames: [String] { self.peers.values.filter(\.isActive).map(\.name) }

    /// The other holder of this node's name has responded.
    mutating func onRivalAlive(_ rival: EarlierStart, at address: NodeAddress, isEstablished: Bool) {
        self.conflictCheck = nil
        let isUnsupported = self.activePeerNames.allSatisfy(self.disowningPeers.contains)
        if isEstablished || isUnsupported && (self.startedAfter(rival, at: address) || !self.disowningPeers.isEmpty) {
            return self.yieldName(to: address)
        }
        guard self.emitConflict(self.name, holder: self.settings.address, claimant: address) else { return }
        for peer in self.randomPeers(Self.witnessesMax, where: \.isActive) { self.exchangeTables(with: peer) }
    }

    /// Requests a member's table to check whether this node's name is taken. Sends an empty table, so that the cluster
    /// does not learn of this node yet.
    mutating func lookUpName(at address: NodeAddress, seed: Int?) {
        self.open(
            .nameLookup(address, seed: seed),
            to: address,
            GossipMessage.pushPull(PushPull(isJoin: false)).encoded(),
            timeout: self.timeout(forSeed: seed)
        )
    }

    mutating func join(_ address: NodeAddress, seed: Int?) {
        self.open(
            .join(address, seed: seed),
            to: address,
            self.table(isJoin: true),
            timeout: self.timeout(forSeed: seed)
        )
    }

    mutating func onNameLookup(_ response: PushPull, _ pending: Pending) {
        self.witness(userState: response.userState)
        let own = response.entries.first { $0.alive.node == self.name }
        guard !self.isAnnounced, let own, let state = MemberState(rawValue: own.state),
            let address = NodeAddress(bytes: own.alive.address, port: own.alive.port)
        else { return self.announce(pending) }
        if address != self.settings.address, state == .alive || state == .suspect, self.isAllowed(address) {
            self.checkHolder(at: address, EarlierStart(own.alive), isEstablished: true, then: pending)
        } else {
            self.keepName(after: EarlierStart(own.alive), pending)
        }
    }

    /// Pings another address at which the cluster knows this node's name. The result shows whether this node has
    /// changed its address or two nodes have the same name.
    ///
    /// - Parameter isEstablished: the other node keeps the name if it responds, whatever this node's peers believe.
    mutating func checkHolder(
        at address: NodeAddress,
        _ earlier: EarlierStart,
        isEstablished: Bool,
        then pending: Pending?
    ) {
        guard self.conflictCheck == nil else {
            if let seed = pending?.seed { self.postpone(seed: seed) }
            return
        }
        self.conflictCheck = address
        self.probeHolder(
            of: self.name,
            at: address,
            for: .holder(address, earlier, isEstablished: isEstablished, then: pending)
        )
    }

    /// The other address did not respond, so the cluster's entry describes an earlier run of this node.
    mutating func keepName(after earlier: EarlierStart, _ pending: Pending?) {
        self.conflictCheck = nil
        self.previousRun = earlier
        self.disowningPeers = []
        self.supersede(earlier)
        if let pending { self.announce(pending) }
    }

    private mutating func yieldName(to holder: NodeAddress) {
        self.phase = .refused
        self.queue.removeAll()
        self.hasFreshBroadcast = false
        self.emit(
            .nameConflict(
                name: self.name,
                holder: holder.description,
                claimant: self.settings.address.description,
                localIsRefused: true
            )
        )
    }

    private mutating func announce(_ pending: Pending) {
        self.isAnnounced = true
        self.join(pending.address, seed: pending.seed)
    }
}
