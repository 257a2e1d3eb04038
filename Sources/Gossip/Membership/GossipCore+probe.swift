internal import NIOCore

/// A probe of one member that is in progress.
struct Probe: Sendable {
    let target: String
    private(set) var sentAt: NIODeadline
    /// When the indirect pings are due; nil once they have been sent.
    var indirectAt: NIODeadline?
    private(set) var deadline: NIODeadline
    var nacksExpected = 0
    var nacks = 0
    /// The target responded over TCP, so it is alive and only UDP is failing.
    var hasStreamAck = false

    init(target: String, sentAt: NIODeadline, indirectAt: NIODeadline, deadline: NIODeadline) {
        self.target = target
        self.sentAt = sentAt
        self.indirectAt = indirectAt
        self.deadline = deadline
    }

    var nextDeadline: NIODeadline { self.indirectAt ?? self.deadline }

    mutating func postpone(by amount: TimeAmount) {
        self.sentAt = self.sentAt + amount
        self.indirectAt = self.indirectAt.map { $0 + amount }
        self.deadline = self.deadline + amount
    }
}

/// A ping made on behalf of another node.
struct RelayedPing: Sendable {
    let requester: NodeAddress
    let requesterSequence: UInt32
    let wantsNack: Bool
    /// When to give up waiting for the target.
    let deadline: NIODeadline
}

/// Failure detection: direct, indirect and TCP pings, and the responses to other members' pings.
extension GossipCore {
    private static let relayedPingsMax = 256

    /// Begins a round of probes.
    mutating func startProbes() {
        // Reset the health score of a node without peers, because it receives no acks, and only acks improve the score.
        if self.activeCount == 0 { self.healthScore = 0 }
        let interval = self.profile.probeInterval.scaled(Double(self.healthScore + 1))
        self.nextProbe = self.now + interval
        let inFlight = Set(self.probes.values.map(\.target))
        let peers = self.peers
        let targets = self.probeList.next(
            self.profile.probes(others: self.activeCount),
            using: &self.generator
        ) { peers[$0]?.isActive == true && !inFlight.contains($0) }
        for target in targets { self.startProbe(target, within: interval) }
    }

    private mutating func startProbe(_ target: String, within interval: TimeAmount) {
        guard let peer = self.peers[target] else { return }
        let sequence = self.nextSequence()
        self.statistics.probes += 1
        self.probes[sequence] = Probe(
            target: target,
            sentAt: self.now,
            indirectAt: self.now + self.profile.probeTimeout,
            deadline: self.now + interval
        )
        var parts = [self.ping(sequence, target)]
        if peer.state == .suspect, self.settings.usesLifeguard {
            // Lifeguard's buddy system: the suspect learns of the suspicion with the first packet it gets.
            parts.append(
                GossipMessage.suspect(Accusation(incarnation: peer.incarnation, node: target, from: self.name))
                    .encoded()
            )
        }
        self.send(parts, to: peer.address, peer: peer)
    }

    func ping(_ sequence: UInt32, _ target: String) -> [UInt8] {
        GossipMessage.ping(Ping(sequence: sequence, target: target, source: self.pingSource)).encoded()
    }

    private var pingSource: PingSource {
        PingSource(name: self.name, address: self.settings.address.bytes, port: self.settings.address.port)
    }

    mutating func nextSequence() -> UInt32 {
        self.sequence &+= 1
        return self.sequence
    }

    /// Continues the probes that are due: with indirect pings, or with a suspicion.
    mutating func continueProbes() {
        // Iterate in sorted order, as `expireRelayedPings` does, because a dictionary's order differs from run to run,
        // and a simulation must replay exactly.
        for (sequence, probe) in self.probes.sorted(by: { $0.key < $1.key }) where probe.nextDeadline <= self.now {
            guard let peer = self.peers[probe.target], peer.isActive else {
                self.probes[sequence] = nil
                continue
            }
            if probe.indirectAt != nil { self.probeIndirectly(sequence, probe, peer) }
            if probe.deadline <= self.now { self.conclude(sequence, peer) }
        }
    }

    private mutating func probeIndirectly(_ sequence: UInt32, _ probe: Probe, _ peer: Peer) {
        var probe = probe
        probe.indirectAt = nil
        let helpers = self.randomPeers(self.profile.indirectChecks) { $0.state == .alive && $0.name != peer.name }
        for helper in helpers {
            let wantsNack = self.settings.usesLifeguard && helper.versions.sendsNack
            if wantsNack { probe.nacksExpected += 1 }
            let request = IndirectPing(
                sequence: sequence,
                target: peer.name,
                targetAddress: peer.address.bytes,
                targetPort: peer.address.port,
                wantsNack: wantsNack,
                source: self.pingSource
            )
            self.send([GossipMessage.indirectPing(request).encoded()], to: helper.address, peer: helper)
        }
        self.probes[sequence] = probe
        if peer.versions.takesStreamPing {
            let left = max(.milliseconds(1), probe.deadline - self.now)
            self.open(.ping(sequence), to: peer.address, self.ping(sequence, peer.name), timeout: left)
        }
    }

    private mutating func conclude(_ sequence: UInt32, _ peer: Peer) {
        guard let probe = self.probes.removeValue(forKey: sequence) else { return }
        self.noteProbe(of: peer, isReachable: probe.hasStreamAck)
        if probe.hasStreamAck {
            self.notice(.respondsOnlyToStreams(name: peer.name, address: peer.address.description))
            return
        }
        self.statistics.probesFailed += 1
        self.worsenHealth(by: probe.nacksExpected > 0 ? max(0, probe.nacksExpected - probe.nacks) : 1)
        let accusation = Accusation(incarnation: peer.incarnation, node: peer.name, from: self.name)
        self.merge(suspect: accusation)
        // The suspect is told first, so that it can refute early. In a small cluster, all members are told at once.
        if self.settings.usesLifeguard, peer.state == .alive, !self.isSmallCluster {
            self.transmit([GossipMessage.suspect(accusation).encoded()], to: peer)
        }
    }

    mutating func onAck(_ sequence: UInt32) {
        if let probe = self.probes.removeValue(forKey: sequence) {
            self.healthScore = max(0, self.healthScore - 1)
            if probe.indirectAt != nil, var peer = self.peers[probe.target] {
                peer.tookRoundTrip(self.now - probe.sentAt)
                self.store(peer)
            }
        } else if let relay = self.relayedPings.removeValue(forKey: sequence) {
            self.send([GossipMessage.shortAck(relay.requesterSequence)], to: relay.requester, peer: nil)
        } else if let rejoinProbe = self.rejoinProbes.removeValue(forKey: sequence) {
            self.onRejoinProbeAck(rejoinProbe.name)
        } else {
            self.statistics.unsolicited += 1
        }
    }

    mutating func onNack(_ sequence: UInt32) {
        guard self.probes[sequence] != nil else {
            self.statistics.unsolicited += 1
            return
        }
        self.probes[sequence]?.nacks += 1
    }

    mutating func onStreamAck(_ sequence: UInt32) {
        self.probes[sequence]?.hasStreamAck = true
    }

    // MARK: Other members' pings

    mutating func onPing(_ ping: Ping, from source: NodeAddress) {
        guard ping.target.isEmpty || ping.target == self.name, let requester = self.responseAddress(ping.source, source)
        else {
            self.statistics.ignored += 1
            return
        }
        let response = GossipMessage.shortAck(ping.sequence)
        guard self.mayRespond(response.count) else { return }
        self.send([response], to: requester, peer: nil)
    }

    /// Whether a response to the current packet may be sent. Only one is allowed, and it must not be larger than the
    /// packet.
    private mutating func mayRespond(_ count: Int) -> Bool {
        guard let limit = self.responseBudget, count <= limit else {
            self.statistics.unanswered += 1
            return false
        }
        self.responseBudget = nil
        return true
    }

    mutating func onIndirectPing(_ ping: IndirectPing, from source: NodeAddress) {
        guard let requester = self.responseAddress(ping.source, source), self.relayedPings.count < Self.relayedPingsMax,
            let target = NodeAddress(bytes: ping.targetAddress, port: ping.targetPort), target.port != 0,
            self.isAllowed(target)
        else {
            self.statistics.ignored += 1
            return
        }
        // Without a cluster key anyone can send a request, so only members are pinged on behalf of others. The
        // requester receives an ack or a nack, both of which are smaller than its request.
        guard self.settings.allowsPublicAddresses || self.peers[ping.target]?.address == target else {
            self.statistics.unanswered += 1
            return
        }
        guard self.mayRespond(GossipMessage.shortAck(ping.sequence).count) else { return }
        let sequence = self.nextSequence()
        self.relayedPings[sequence] = RelayedPing(
            requester: requester,
            requesterSequence: ping.sequence,
            wantsNack: ping.wantsNack,
            deadline: self.now + self.profile.probeTimeout.scaled(0.8)
        )
        self.send([self.ping(sequence, ping.target)], to: target, peer: nil)
    }

    mutating func expireRelayedPings() {
        for (sequence, relay) in self.relayedPings.sorted(by: { $0.key < $1.key }) where relay.deadline <= self.now {
            self.relayedPings[sequence] = nil
            guard relay.wantsNack else { continue }
            self.send([GossipMessage.nack(sequence: relay.requesterSequence).encoded()], to: relay.requester, peer: nil)
        }
    }

    /// The address for a response: the one that the requester names, or else the packet's source. nil if this node may
    /// not send to that address.
    private func responseAddress(_ claimed: PingSource, _ source: NodeAddress) -> NodeAddress? {
        let address = claimed.reply ?? source
        return self.isAllowed(address) && !address.isUnspecified ? address : nil
    }

    // MARK: Table upkeep

    /// Forgets members that left or died long ago, and the oldest dead ones if there are too many.
    mutating func reap() {
        self.expireTombstones()
        guard self.activeCount < self.peers.count else { return }
        for peer in self.peers.values where !peer.isActive {
            // A network partition may last for days, and the entries of dead members are then the only way for the two
            // sides to find each other.
            let retention = peer.state == .left ? TimeAmount.hours(1) : .hours(7 * 24)
            if self.now - peer.since > retention { self.forget(peer.name) }
        }
        guard self.deadCount > self.settings.deadMax else { return }
        let dead = self.peers.values.filter { $0.state == .dead }
        // A member that never responded may be forged, and must not push out a real one.
        let rank = { (peer: Peer) in (peer.roundTrip == nil ? 0 : 1, peer.since, peer.name) }
        let oldest = dead.sorted { rank($0) < rank($1) }
        for peer in oldest.prefix(dead.count - self.settings.deadMax) { self.forget(peer.name) }
    }

    /// Up to `count` different peers at random.
    ///
    /// - Parameter count: `Int.max` for all of them.
    mutating func randomPeers(_ count: Int, where isWanted: (Peer) -> Bool) -> [Peer] {
        let names = self.probeList.names
        // To choose a few peers from many, draw random names instead of scanning the whole table.
        if count <= names.count / 8 {
            var chosen: [Peer] = []
            for _ in 0..<(4 * count) where chosen.count < count {
                let name = names[Int.random(in: names.indices, using: &self.generator)]
                guard let peer = self.peers[name], isWanted(peer), !chosen.contains(where: { $0.name == name })
                else { continue }
                chosen.append(peer)
            }
            if chosen.count == count { return chosen }
        }
        var candidates: [Peer] = []
        for name in names {
            if let peer = self.peers[name], isWanted(peer) { candidates.append(peer) }
        }
        guard candidates.count > count else { return candidates }
        for index in 0..<count {
            candidates.swapAt(index, Int.random(in: index..<candidates.count, using: &self.generator))
        }
        return Array(candidates.prefix(count))
    }
}
