internal import NIOCore

/// A rejoin probe: a ping to the last address of a departed member, to detect its return.
struct Call: Sendable {
    let name: String
    let sentAt: NIODeadline
}

/// A member that is remembered across restarts of this node.
struct Acquaintance: Equatable, Sendable {
    let name: String
    let address: NodeAddress
    var hasLeft: Bool = false
}

/// Rejoin probes. The ping names its target, so a different node that now has the address ignores it.
extension Instance {
    /// Responses that take longer are ignored.
    private static let responseTimeout = TimeAmount.seconds(5)
    private static let acquaintancesMax = 64
    /// The attempt number of a reconnect that follows a response to a rejoin probe. It sets that reconnect apart from
    /// earlier attempts, which may still be waiting to time out.
    private static let rejoinAttempt = 0

    mutating func callAbsentees() {
        let now = self.now
        self.calls = self.calls.filter { now - $0.value.sentAt < Self.responseTimeout }
        let count = self.absentees.all.count
        let round = self.absentees.takeRound(callers: self.ringSize, now: now)
        if self.absentees.all.count != count { self.acquaintancesChanges += 1 }
        for absentee in round.called where self.isAllowed(absentee.address) {
            if round.isOverStream {
                self.open(
                    .call(absentee.name),
                    to: absentee.address,
                    self.ping(1, absentee.name),
                    timeout: self.profile.probeTimeout.scaled(4)
                )
            } else {
                let sequence = self.nextSequence()
                self.calls[sequence] = Call(name: absentee.name, sentAt: now)
                self.send([self.ping(sequence, absentee.name)], to: absentee.address, peer: nil)
            }
        }
    }

    /// Handles a departed member's response to a rejoin probe. A push/pull exchange then sends it the member list.
    mutating func onRejoinProbeAck(_ name: String) {
        guard let absentee = self.absentees[name], !self.isExchanging(with: absentee) else { return }
        if let peer = self.peers[name] {
            self.reconnect(peer, attempt: Self.rejoinAttempt)
        } else if self.isAnnounced {
            self.join(absentee.address, seed: nil)
        } else {
            self.lookUpName(at: absentee.address, seed: nil)
        }
    }

    private func isExchanging(with absentee: Absentees.Absentee) -> Bool {
        self.streams.values.contains { purpose in
            switch purpose {
            case .nameLookup(let address, _), .join(let address, _): address == absentee.address
            case .reconnect(let name, let attempt): name == absentee.name && attempt == Self.rejoinAttempt
            case .antiEntropy, .ping, .call, .holder, .incumbent: false
            }
        }
    }

    /// The members to probe after this node's next start: the active ones, then the most recently departed. Serf agents
    /// are omitted, because an agent that has left must not be brought back.
    var acquaintances: [Acquaintance] {
        let here = self.peers.values.filter { $0.isActive && $0.bootEpoch != nil }.sorted { $0.name < $1.name }
        var all: [Acquaintance] = here.map { Acquaintance(name: $0.name, address: $0.address) }
        for absentee in self.absentees.all.reversed() {
            all.append(
                Acquaintance(name: absentee.name, address: absentee.address, hasLeft: self.hasLeft(absentee.name))
            )
        }
        all += self.stopped.reversed().filter { self.absentees[$0.name] == nil }
        return Array(all.prefix(Self.acquaintancesMax))
    }

    /// The members from before this node's restart that had not left and have not responded since.
    var missingStoredMembers: [String] {
        self.absentees.all.map(\.name).filter { self.peers[$0] == nil && !self.hasLeft($0) }
    }

    /// A node that takes over the address of a stopped member replaces it.
    mutating func updateStopped(_ peer: Peer) {
        self.stopped.removeAll { $0.name == peer.name || peer.isActive && $0.address == peer.address }
        guard peer.state == .left, peer.bootEpoch != nil else { return }
        self.stopped.append(Acquaintance(name: peer.name, address: peer.address, hasLeft: true))
        if self.stopped.count > Self.acquaintancesMax { self.stopped.removeFirst() }
    }

    private func hasLeft(_ name: String) -> Bool {
        if let peer: Peer = self.peers[name] { return peer.state == .left }
        return self.settings.acquaintances.contains(where: { $0.name == name && $0.hasLeft })
    }
}
