internal import NIOCore

/// Why a stream was opened, which determines how its outcome is handled.
enum StreamPurpose: Equatable, Sendable {
    /// Checks whether this node's name is taken, before joining.
    case nameLookup(NodeAddress, seed: Int?)
    /// Joins the cluster at an address. The seed is nil if the address belongs to a departed member that responded to a
    /// rejoin probe.
    case join(NodeAddress, seed: Int?)
    case antiEntropy
    case reconnect(String, attempt: Int)
    case ping(UInt32)
    /// A rejoin probe of a departed member.
    case rejoinProbe(String)
    /// Checks whether the other holder of this node's name is alive. Carries the cluster's entry for that holder, and
    /// the join to continue if the holder does not respond.
    case holder(NodeAddress, EarlierStart, isEstablished: Bool, then: Pending?)
    /// Checks whether a member is alive, because another process claims its name.
    case incumbent(String)

    /// A join that is waiting for a name check.
    struct Pending: Equatable, Sendable {
        let address: NodeAddress
        let seed: Int?
    }
}

/// Push/pull exchanges of complete member tables, and all other uses of streams.
extension GossipCore {
    mutating func open(_ purpose: StreamPurpose, to address: NodeAddress, _ bytes: [UInt8], timeout: TimeAmount? = nil)
    {
        self.lastStream += 1
        let id = StreamID(number: self.lastStream)
        self.streams[id] = purpose
        self.directives.append(.open(id, to: address, bytes, timeout: timeout ?? self.profile.streamTimeout))
    }

    /// The outcome of a stream this node opened.
    mutating func onStream(
        _ id: StreamID,
        _ outcome: Result<GossipMessage, StreamFailure>,
        now: NIODeadline
    ) -> [Directive] {
        self.now = now
        guard let purpose = self.streams.removeValue(forKey: id), self.phase == .running else { return [] }
        switch (purpose, outcome) {
        case (.ping(let sequence), .success(.ack(let acknowledged, _))) where acknowledged == sequence:
            self.onStreamAck(sequence)
        case (.rejoinProbe(let name), .success(.ack)): self.onRejoinProbeAck(name)
        case (.ping, _), (.rejoinProbe, _): break
        case (.holder(let address, let rival, let isEstablished, _), .success(.ack)):
            self.onRivalAlive(rival, at: address, isEstablished: isEstablished)
        case (.holder(_, let earlier, _, let pending), _): self.keepName(after: earlier, pending)
        case (.incumbent(let name), .success(.ack)): self.onIncumbentChecked(name, isAlive: true)
        case (.incumbent(let name), _): self.onIncumbentChecked(name, isAlive: false)
        case (.nameLookup(let address, let seed), .success(.pushPull(let response))) where self.isOwnTable(response),
            (.join(let address, let seed), .success(.pushPull(let response))) where self.isOwnTable(response):
            self.onOwnResponse(address, seed: seed)
        case (.nameLookup(let address, let seed), .success(.pushPull(let response))):
            self.onNameLookup(response, Pending(address: address, seed: seed))
        case (_, .success(.pushPull(let response))):
            self.statistics.exchanges += 1
            self.merge(response)
            if case .join(let address, _?) = purpose { self.checkAddress(ofSender: response, reachedAt: address) }
            self.onExchange(purpose)
        case (_, .success(.error(let text))): self.onExchangeFailed(purpose, .refused(text))
        case (_, .success): self.onExchangeFailed(purpose, .refused("unexpected response"))
        case (_, .failure(let failure)): self.onExchangeFailed(purpose, failure)
        }
        return self.finish()
    }

    typealias Pending = StreamPurpose.Pending

    /// Handles a message on a stream that another node opened.
    ///
    /// - Returns: What to write back before closing, if anything.
    mutating func onStreamMessage(
        _ message: GossipMessage,
        from source: NodeAddress,
        now: NIODeadline
    ) -> (response: [UInt8]?, directives: [Directive]) {
        self.now = now
        guard self.phase != .left, self.phase != .refused else { return (nil, []) }
        var response: [UInt8]?
        switch message {
        case .pushPull(let exchange):
            // The response is this node's table as it was before the merge.
            self.statistics.exchanges += 1
            let isBack = self.detectEarlierStart(exchange)
            response = self.table(isJoin: exchange.isJoin)
            self.merge(exchange)
            // The intent overrides a leave that Serf agents remember from before this node's restart.
            if isBack { self.broadcastIntent(.join) }
        case .ping(let ping):
            guard ping.target.isEmpty || ping.target == self.name else { break }
            response = GossipMessage.ack(sequence: ping.sequence, payload: []).encoded()
        case .user(let payload): self.onUserMessage(payload)
        default: self.statistics.ignored += 1
        }
        return (response, self.finish())
    }

    // MARK: Push/pull

    func table(isJoin: Bool) -> [UInt8] {
        var exchange = PushPull(isJoin: isJoin)
        exchange.userState = self.serfState
        let ownState: MemberState = if case .running = self.phase { .alive } else { .left }
        exchange.entries.append(.init(alive: self.ownAlive, state: ownState.rawValue))
        for peer in self.peers.values.sorted(by: { $0.name < $1.name }) {
            exchange.entries.append(.init(alive: peer.alive, state: peer.state.rawValue))
        }
        for tombstone in self.tombstones.suffix(max(0, self.settings.membersMax - self.peers.count)) {
            exchange.entries.append(.init(alive: tombstone.alive, state: tombstone.state.rawValue))
        }
        return GossipMessage.pushPull(exchange).encoded()
    }

    /// Merges another node's table. A table with incompatible protocol versions is rejected entirely, because the
    /// cluster would split.
    private mutating func merge(_ exchange: PushPull) {
        self.witness(userState: exchange.userState)
        let theirs = exchange.entries.filter { $0.state == MemberState.alive.rawValue }
        let versions =
            theirs.compactMap { VersionVector(validating: $0.alive.versions) } + [.own]
            + self.peers.values.filter { $0.state == .alive }.map(\.versions)
        guard VersionVector.areCompatible(versions) else {
            self.statistics.exchangesFailed += 1
            self.notice(.incompatible(from: theirs.first?.alive.node ?? ""))
            return
        }
        guard !self.findsRival(in: exchange) else { return }
        if exchange.entries.contains(where: { $0.alive.node != self.name }) { self.hasMergedPeerState = true }
        for entry in exchange.entries {
            let state = MemberState(rawValue: entry.state)
            guard state == .alive || self.isRefutable(entry.alive.incarnation) else { continue }
            switch state {
            case .alive: self.merge(alive: entry.alive)
            case .left where self.hasSameName(entry.alive): self.statistics.ignored += 1
            case .left:
                self.merge(
                    dead: Accusation(
                        incarnation: entry.alive.incarnation,
                        node: entry.alive.node,
                        from: entry.alive.node
                    )
                )
            // As in memberlist, a death reported in a table counts only as a suspicion, so that a live member can
            // refute it.
            case .suspect, .dead:
                self.merge(
                    suspect: Accusation(
                        incarnation: entry.alive.incarnation,
                        node: entry.alive.node,
                        from: self.name
                    )
                )
            case nil: self.statistics.ignored += 1
            }
        }
    }

    mutating func startPushPull() {
        self.reap()
        // The interval grows with the cluster, so that the load on each member stays the same.
        var factor = 1
        var size = 32
        while size < self.clusterSize {
            factor += 1
            size *= 2
        }
        self.nextPushPull =
            self.now
            + self.profile.pushPullInterval.scaled(Double(factor) * .random(in: 0.9...1.1, using: &self.generator))
        guard let peer = self.randomPeers(1, where: { $0.state == .alive }).first else { return }
        self.exchangeTables(with: peer)
    }

    mutating func exchangeTables(with peer: Peer) {
        self.open(.antiEntropy, to: peer.address, self.table(isJoin: false))
    }

    /// Tries to reach dead members, which may only be on the other side of a network partition. The attempts never stop
    /// or back off, because a partitioned cluster does not merge without them.
    mutating func reconnectToDead() {
        // Each node tries less often in a large cluster, where many nodes try.
        let factor = max(1, Double(self.clusterSize) / 32)
        let interval = self.profile.reconnectInterval.scaled(factor * .random(in: 0.75...1.25, using: &self.generator))
        self.nextReconnect = self.now + interval
        guard self.deadCount > 0 else {
            // Check again together with the next round of probes, so that no separate wake-up is needed.
            self.nextReconnect = min(self.nextReconnect, self.nextProbe)
            return
        }
        let inUse = Set(self.peers.values.filter(\.isActive).map(\.address))
        func isTried(_ peer: Peer) -> Bool { peer.state == .dead && !inUse.contains(peer.address) }
        // The member that died last is the most likely to return, so it is always tried, however many others are dead.
        let latest = self.peers.values.filter(isTried).max { ($0.since, $0.name) < ($1.since, $1.name) }
        let other = self.randomPeers(1) { isTried($0) && $0.name != latest?.name }.first
        for peer in [latest, other].compactMap(\.self) { self.reconnect(peer, attempt: 1) }
    }

    mutating func reconnect(_ peer: Peer, attempt: Int) {
        self.open(.reconnect(peer.name, attempt: attempt), to: peer.address, self.table(isJoin: true))
    }

    private mutating func onExchange(_ purpose: StreamPurpose) {
        switch purpose {
        case .join(_, let seed?): self.seedResponded(seed)
        case .join(_, nil): self.broadcastIntent(.join)
        case .reconnect(let name, let attempt):
            // Both nodes have just learnt that the other considers them dead, and have raised their incarnations.
            // Another exchange delivers the new incarnations.
            guard let peer = self.peers[name], peer.state == .dead, attempt < 3 else { return }
            self.reconnect(peer, attempt: attempt + 1)
        default: break
        }
    }

    private mutating func onExchangeFailed(_ purpose: StreamPurpose, _ failure: StreamFailure) {
        self.statistics.exchangesFailed += 1
        switch purpose {
        case .nameLookup(let address, let seed?), .join(let address, let seed?):
            self.seedFailed(seed, "\(address): \(failure.text)")
        default: break
        }
    }
}

extension StreamFailure {
    var text: String {
        switch self {
        case .unreachable(let reason): reason
        case .refused(let reason): "refused: \(reason)"
        }
    }
}
