internal import NIOCore

/// Dissemination: rounds of gossip, broadcasts piggybacked on other packets, and the leave.
extension GossipCore {
    private static let packetsPerRound = 16

    /// The space for messages in one packet, excluding the CRC and the compound header.
    private var packetBudget: Int {
        self.settings.packetBytesMax - PacketCodec.crcOverhead - PacketCodec.compoundOverhead
    }

    /// How many times each node sends a broadcast.
    ///
    /// The formula adds one to the logarithm of the cluster size. memberlist does not, which gives 8 transmissions in a
    /// cluster of 99. With so few and 10% packet loss, one leave in twenty does not reach every member.
    private var transmissionsMax: Int {
        if self.isSmallCluster { return GossipProfile.allPeersRounds }
        return self.profile.retransmitMultiplier * (self.log10Ceiling(self.clusterSize + 1) + 1)
    }

    /// Starts a round of gossip for new broadcasts, or schedules one if the last round was too recent.
    ///
    /// A large cluster waits a full gossip interval between rounds. Broadcasts about this node are exempt, and are not
    /// delayed by a recent round about other members either. Otherwise a node that rarely gets CPU time would refute a
    /// suspicion too late.
    mutating func scheduleGossip() {
        let isSoon = self.isSmallCluster || self.hasOwnBroadcast
        let delay = isSoon ? GossipProfile.roundIntervalMin : self.profile.gossipInterval
        let earliest = (self.hasOwnBroadcast ? self.lastOwnRound : self.lastRound) + delay
        if earliest <= self.now {
            if self.hasOwnBroadcast { self.lastOwnRound = self.now }
            self.gossip()
        } else {
            self.nextGossip = min(self.nextGossip ?? earliest, earliest)
        }
    }

    /// Sends one round: to all members in a small cluster, and to a few random members in a large one.
    mutating func gossip() {
        self.lastRound = self.now
        let deadSince = self.now - self.profile.gossipToTheDead
        let isTarget = { (peer: Peer) in peer.isActive || peer.state == .dead && peer.since >= deadSince }
        if self.isSmallCluster {
            let packets = self.queue.takeRound(
                packetBudget: self.packetBudget,
                packetsMax: Self.packetsPerRound,
                transmissionsMax: self.transmissionsMax
            )
            for peer in self.randomPeers(Int.max, where: isTarget) {
                for parts in packets { self.transmit(parts, to: peer) }
            }
        } else {
            for peer in self.randomPeers(self.profile.gossipNodes, where: isTarget) {
                let parts = self.queue.take(
                    budget: self.packetBudget,
                    countMax: PacketCodec.partsMax,
                    transmissionsMax: self.transmissionsMax
                )
                if parts.isEmpty { break }
                self.transmit(parts, to: peer)
            }
        }
        self.nextGossip = self.queue.isEmpty ? nil : self.now + self.profile.gossipInterval
    }

    /// Sends messages, and piggybacks as many queued broadcasts as fit. Only members receive broadcasts, because a
    /// response to anyone else must not be larger than the request.
    ///
    /// - Parameter peer: The member at `address`, or nil if no member is known there, in which case no CRC is sent.
    mutating func send(_ parts: [[UInt8]], to address: NodeAddress, peer: Peer?) {
        var parts = parts
        if peer != nil, !self.isSmallCluster, !self.queue.isEmpty {
            let used = parts.reduce(0) { $0 + $1.count + PacketCodec.partOverhead }
            parts += self.queue.take(
                budget: self.packetBudget - used,
                countMax: PacketCodec.partsMax - parts.count,
                transmissionsMax: self.transmissionsMax
            )
        }
        // A single ping or request goes without a CRC, as memberlist sends it.
        self.transmit(parts, to: address, withCRC: parts.count > 1 && peer?.versions.takesCRC == true)
    }

    mutating func transmit(_ updates: [[UInt8]], to peer: Peer) {
        let isAgent = peer.bootEpoch == nil
        self.transmit(
            isAgent ? self.messagesForAgents(updates) : updates,
            to: peer.address,
            withCRC: peer.versions.takesCRC
        )
    }

    /// Rewrites proven deaths as leaves for Serf agents. An agent that considers a member dead refuses a new address
    /// for that name until it forgets the member, half a minute later. For a member that has left, the agent accepts a
    /// new address immediately. Serf still shows the member as failed, since no leave intent preceded the message.
    private func messagesForAgents(_ updates: [[UInt8]]) -> [[UInt8]] {
        let messages = updates.map { part in
            guard var dead = GossipMessage.accusation(ofDead: part), self.peers[dead.node]?.isProvenDead == true else {
                return part
            }
            dead.from = dead.node
            return GossipMessage.dead(dead).encoded()
        }
        // A long name may make the packet too large. Agents then receive the unchanged messages.
        let size = messages.reduce(0) { $0 + $1.count + PacketCodec.partOverhead }
        return size <= self.packetBudget ? messages : updates
    }

    private mutating func transmit(_ parts: [[UInt8]], to address: NodeAddress, withCRC: Bool) {
        let packet = PacketCodec.encode(parts, withCRC: withCRC, compresses: self.settings.compresses)
        self.statistics.packetsSent += 1
        self.statistics.bytesSent += packet.count
        self.directives.append(.send(packet, to: address))
    }

    private func log10Ceiling(_ value: Int) -> Int {
        var power = 1
        var exponent = 0
        while power < value {
            power *= 10
            exponent += 1
        }
        return max(1, exponent)
    }

    // MARK: Leaving

    /// Begins a graceful leave: first Serf's leave intent, and a round later memberlist's dead message. An agent that
    /// receives only the latter shows the node as failed.
    mutating func leave(now: NIODeadline) -> [Directive] {
        self.now = now
        guard self.phase == .running else { return [] }
        self.queue.removeAll()
        self.probes.removeAll()
        self.suspicions.removeAll()
        if self.activeCount == 0 {
            self.phase = .left
            return [.leaveFinished]
        }
        let deadAt = now + self.profile.gossipInterval.scaled(1.5)
        self.phase = .leaving(deadAt: deadAt, until: now + GossipProfile.leaveTimeMax)
        self.broadcastIntent(.leave)
        return self.finish()
    }

    mutating func continueLeaving() {
        guard case .leaving(let deadAt, let until) = self.phase else { return }
        if let deadAt, deadAt <= self.now {
            self.phase = .leaving(deadAt: nil, until: until)
            let leave = Accusation(incarnation: self.incarnation, node: self.name, from: self.name)
            self.broadcast(.member(self.name), GossipMessage.dead(leave).encoded())
            return
        }
        if let gossip = self.nextGossip, gossip <= self.now { self.gossip() }
        let isLeaveSent = deadAt == nil && self.queue.isEmpty
        if isLeaveSent || until <= self.now {
            self.phase = .left
            self.directives.append(.leaveFinished)
        }
    }
}
