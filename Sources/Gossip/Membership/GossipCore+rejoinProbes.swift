internal import NIOCore

/// A rejoin probe: a ping to the last address of a departed member, to detect its return.
struct RejoinProbe: Sendable {
    let name: String
    let sentAt: NIODeadline
}

/// A member that is remembered across restarts of this node.
struct RememberedMember: Equatable, Sendable {
    let name: String
    let address: NodeAddress
    var hasLeft: Bool = false
}

/// Rejoin probes. The ping names its target, so a different node that now has the address ignores it.
extension GossipCore {
    /// How long to wait for the response to a rejoin probe. Later responses are ignored.
    private static let responseTimeout = TimeAmount.seconds(5)
    private static let rememberedMembersMax = 64
    /// The attempt number of a reconnect that follows a response to a rejoin probe. It sets that reconnect apart from
    /// earlier attempts, which may still be waiting to time out.
    private static let rejoinAttempt = 0

    mutating func sendRejoinProbes() {
        let now = self.now
        self.rejoinProbes = self.rejoinProbes.filter { now - $0.value.sentAt < Self.responseTimeout }
        let count = self.departedMembers.all.count
        let round = self.departedMembers.takeRound(probers: self.clusterSize, now: now)
        if self.departedMembers.all.count != count { self.rememberedMemberChanges += 1 }
        for departed in round.targets where self.isAllowed(departed.address) {
            if round.isOverStream {
                self.open(
                    .rejoinProbe(departed.name),
                    to: departed.address,
                    self.ping(1, departed.name),
                    timeout: self.profile.probeTimeout.scaled(4)
                )
            } else {
                let sequence = self.nextSequence()
                self.rejoinProbes[sequence] = RejoinProbe(name: departed.name, sentAt: now)
                self.send([self.ping(sequence, departed.name)], to: departed.address, peer: nil)
            }
        }
    }

    /// Handles a departed member's response to a rejoin probe. A push/pull exchange then sends it the member list.
    mutating func onRejoinProbeAck(_ name: String) {
        guard let departed = self.departedMembers[name], !self.isExchanging(with: departed) else { return }
        if let peer = self.peers[name] {
            self.reconnect(peer, attempt: Self.rejoinAttempt)
        } else if self.isAnnounced {
            self.join(departed.address, seed: nil)
        } else {
            self.lookUpName(at: departed.address, seed: nil)
        }
    }

    private func isExchanging(with departed: DepartedMembers.DepartedMember) -> Bool {
        self.streams.values.contains { purpose in
            switch purpose {
            case .nameLookup(let address, _), .join(let address, _): address == departed.address
            case .reconnect(let name, let attempt): name == departed.name && attempt == Self.rejoinAttempt
            case .antiEntropy, .ping, .rejoinProbe, .holder, .incumbent: false
            }
        }
    }

    /// The members to probe after this node's next start: the active ones, then the most recently departed. Serf agents
    /// are omitted, because an agent that has left must not be brought back.
    var rememberedMembers: [RememberedMember] {
        let active = self.peers.values.filter { $0.isActive && $0.bootEpoch != nil }.sorted { $0.name < $1.name }
        var all: [RememberedMember] = active.map { RememberedMember(name: $0.name, address: $0.address) }
        for departed in self.departedMembers.all.reversed() {
            all.append(
                RememberedMember(name: departed.name, address: departed.address, hasLeft: self.hasLeft(departed.name))
            )
        }
        all += self.stopped.reversed().filter { self.departedMembers[$0.name] == nil }
        return Array(all.prefix(Self.rememberedMembersMax))
    }

    /// The members from before this node's restart that had not left and have not responded since.
    var missingStoredMembers: [String] {
        self.departedMembers.all.map(\.name).filter { self.peers[$0] == nil && !self.hasLeft($0) }
    }

    /// Updates the list of stopped members after a peer has changed. An active node that takes over the address of a
    /// stopped member removes that member from the list.
    mutating func updateStopped(_ peer: Peer) {
        self.stopped.removeAll { $0.name == peer.name || peer.isActive && $0.address == peer.address }
        guard peer.state == .left, peer.bootEpoch != nil else { return }
        self.stopped.append(RememberedMember(name: peer.name, address: peer.address, hasLeft: true))
        if self.stopped.count > Self.rememberedMembersMax { self.stopped.removeFirst() }
    }

    private func hasLeft(_ name: String) -> Bool {
        if let peer: Peer = self.peers[name] { return peer.state == .left }
        return self.settings.rememberedMembers.contains(where: { $0.name == name && $0.hasLeft })
    }
}
