import DunlinClusterTypes
package import NIOCore

/// Waiting for the stand-in of a dead node that may have a client's session.
///
/// A client may be quicker than the node that has a copy of its session. That node says that it has one, and then the
/// client waits until the copy is open.
extension TakeoverCore {
    /// There is a stand-in for a dead node. It is asked for sessions as soon as there is a link to it.
    package mutating func onStandIn(_ name: String, of owner: NodeID, now: NIODeadline) -> [Action] {
        self.standIns[owner] = name
        // It may have handed over all sessions and be gone again by the time that a client comes.
        if self.isKnown(owner) { self.peers.onReplicaPromoted(of: owner.name) }
        return self.peers.linked.contains(name) ? self.askStandIn(name, now: now) : []
    }

    /// The owner is alive, and has its sessions. What had begun to come from the stand-in is dropped, and who waits for a
    /// session goes on with the owner as soon as there is a link to it.
    package mutating func onStandInDismissed(_ name: String, now: NIODeadline) -> [Action] {
        let owner = self.standIns.first { $0.value == name }?.key
        var actions: [Action] = []
        for number in self.claims.sortedNumbers {
            let arrival = self.claims[number]?.arrivals[name]
            guard arrival?.isReceived != true else { continue }
            let isAwaited = self.claims[number]?.awaited.contains(name) == true || arrival != nil
            if let owner, isAwaited, self.claims[number]?.isForAnyNode == true {
                self.claims[number]?.copies[owner] = now + self.settings.ownerTimeout
                RecoveryBranch.claimReturnsToPrimary.mark()
            }
            if arrival != nil { actions += self.drop(number, name) + self.finishIfDone(number, now: now) }
        }
        return actions
    }

    /// A peer is gone. If it was a stand-in, another backup of its owner may open the next one.
    package mutating func awaitNextStandIn(after peer: String, if hasSeveralCopies: (String) -> Bool, now: NIODeadline)
    {
        guard let owner = self.standIns.first(where: { $0.value == peer })?.key, hasSeveralCopies(owner.name) else {
            return
        }
        for claim in self.claims.values where claim.isForAnyNode && claim.copies[owner] == nil {
            guard claim.awaited.contains(peer) || claim.arrivals[peer]?.isReceived == false else { continue }
            RecoveryBranch.claimAwaitsNextReplica.mark()
            self.claims[claim.number]?.copies[owner] = now + self.settings.standInTimeout
        }
    }

    /// A stand-in has given all sessions away. Who still waits for it has to ask again where they are now.
    package mutating func onSessionsMoved(from owner: NodeID, now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for number in self.claims.sortedNumbers where self.claims[number]?.copies.removeValue(forKey: owner) != nil {
            self.claims[number]?.isOvertaken = true
            actions += self.finishIfDone(number, now: now)
        }
        return actions
    }

    /// A peer has sessions that it may have got from a stand-in after it had answered the claims for them.
    mutating func noteOvertaken(_ sessions: [HeldSession], by peer: String) {
        guard !self.standIns.isEmpty, let node = self.id(of: peer) else { return }
        for session in sessions {
            guard let claim = self.claims.connection(of: session.clientID) else { continue }
            if claim.answered.contains(node) { self.claims[claim.number]?.isOvertaken = true }
        }
    }

    /// A peer has a copy of the session that a claim is for.
    mutating func onCopy(_ number: UInt64, of owner: NodeID, now: NIODeadline) -> [Action] {
        // Another node's copy of this one's sessions tells nothing that this one does not know.
        guard let claim = self.claims[number], owner.name != self.name, claim.isForAnyNode,
            !claim.answered.contains(owner)
        else { return [] }
        if let name = self.standIns[owner], claim.asked.contains(name) { return [] }
        let mayAnswer = self.peers.isMember(owner.name) && self.isKnown(owner)
        if mayAnswer, self.peers.linked.contains(owner.name), !claim.asked.contains(owner.name) {
            return self.ask(owner.name, for: number, until: now + self.settings.ownerTimeout)
        }
        let patience = mayAnswer ? self.settings.ownerTimeout : self.settings.standInTimeout
        self.claims[number]?.copies[owner] = now + patience
        return self.standIns[owner].map { self.peers.linked.contains($0) ? self.askStandIn($0, now: now) : [] } ?? []
    }

    /// Asks a stand-in that is linked now for all sessions that clients wait for.
    private mutating func askStandIn(_ name: String, now: NIODeadline) -> [Action] {
        guard let owner = self.standIns.first(where: { $0.value == name })?.key else { return [] }
        let departing: [Departure] = self.departures.values.filter { $0.key.newOwner == owner.name }
        for departure in departing { self.departures[departure.key]?.hasMetStandIn = true }
        // A session that is on its way back there may have arrived before its new owner died.
        let leaving = Set(departing.map(\.claim.clientID))
        let moved = self.moves.sessions(from: owner).filter { !leaving.contains($0.clientID) }
        var actions: [Action] = TakeoverMessage.moved(all: moved).map { .send($0, to: name) }
        for number in self.claims.sortedNumbers {
            actions += self.ask(name, replacing: owner, for: number, timeout: self.settings.standInTimeout, now: now)
        }
        return actions
    }

    /// A peer is linked that may be a stand-in, or a node that was taken for dead while clients waited for its copy.
    mutating func askOwner(_ peer: String, now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for number in self.claims.sortedNumbers {
            guard self.claims[number]?.copies.keys.contains(where: { $0.name == peer }) == true else { continue }
            // The same process will say whether it has the session. A later one may have begun with nothing.
            let node: NodeID = self.peers.presumedID(of: peer)
            actions += self.ask(peer, replacing: node, for: number, timeout: self.settings.ownerTimeout, now: now)
        }
        return actions + self.askStandIn(peer, now: now)
    }

    /// Waits for the peer's answer instead of a replica of `owner`.
    private mutating func ask(
        _ peer: String,
        replacing owner: NodeID,
        for number: UInt64,
        timeout: TimeAmount,
        now: NIODeadline
    ) -> [Action] {
        let awaitedReplica: Bool = self.claims[number]?.copies.removeValue(forKey: owner) != nil
        let question: [Action] = self.ask(peer, for: number, until: now + timeout)
        guard awaitedReplica, question.isEmpty, let claim: Claim = self.claims[number] else { return question }
        // The peer was asked earlier, and the wait for the replica may have been the claim's last deadline.
        if claim.awaited.contains(peer), claim.owners[peer] == nil { self.claims[number]?.owners[peer] = now + timeout }
        return self.finishIfDone(number, now: now)
    }

    private mutating func ask(_ peer: String, for number: UInt64, until deadline: NIODeadline) -> [Action] {
        guard let claim = self.claims[number], claim.isForAnyNode, !claim.asked.contains(peer) else { return [] }
        self.claims[number]?.asked.insert(peer)
        self.claims[number]?.awaited.insert(peer)
        self.claims[number]?.owners[peer] = deadline
        return [.send(.claim(claim.message), to: peer)]
    }

    /// Stand-ins that a new claim is sent to. They answer when they have all messages for their sessions, which may take
    /// longer than other nodes need.
    func standInsToAsk(_ asked: Set<String>, _ now: NIODeadline) -> [String: NIODeadline] {
        var deadlines: [String: NIODeadline] = [:]
        for name in self.standIns.values where asked.contains(name) {
            deadlines[name] = now + self.settings.standInTimeout
        }
        return deadlines
    }

    /// The old owner of a session died while it was sending it. The stand-in may have what is missing.
    mutating func awaitStandIn(of peer: String, for number: UInt64, now: NIODeadline) {
        guard let node = self.id(of: peer), self.claims[number]?.isForAnyNode == true else { return }
        self.claims[number]?.copies[node] = now + self.settings.standInTimeout
    }

    /// A node died before it had answered. If it is likely to have the session, its stand-in may have it. The node that has
    /// the copy may not be heard at this moment.
    mutating func awaitCopy(of peer: String, for number: UInt64, now: NIODeadline) {
        guard let clientID = self.claims[number]?.message.clientID, let owners = self.directory.owners(of: clientID),
            owners.last == peer || owners.previous == peer
        else { return }
        self.awaitStandIn(of: peer, for: number, now: now)
    }

    /// A client whose node was declared dead a moment ago waits as long as one that came just before. After a short break of
    /// the network the node is back by then, and its backup may have been out of reach too.
    mutating func awaitFailedOwner(of clientID: String, for number: UInt64, now: NIODeadline) {
        guard let peer = self.directory.owners(of: clientID)?.last else { return }
        if let since = self.peers.failureTime(of: peer), let owner = self.id(of: peer), self.standIns[owner] == nil,
            now < since + self.settings.standInTimeout
        {
            self.claims[number]?.copies[owner] = since + self.settings.standInTimeout
        }
        // Any node that is slow to respond may be the one with the replica.
        guard let deadline = self.peers.replicaNodeDeadline(of: peer), now < deadline,
            let asked = self.claims[number]?.asked
        else { return }
        self.claims[number]?.owners.merge(asked.map { ($0, deadline) }, uniquingKeysWith: max)
    }

    /// Remembers sessions that have come here as a whole.
    mutating func noteMoves(of claim: Claim, now: NIODeadline) {
        guard claim.refusal == nil else { return }
        let session = OfferedSession(
            clientID: claim.message.clientID,
            userName: claim.message.userName,
            epoch: claim.message.epoch
        )
        for (oldOwner, arrival) in claim.arrivals where !arrival.isPartial {
            if let source = self.id(of: oldOwner) { self.moves.note(session, from: source, now: now) }
        }
    }

    /// A node was taken for dead for a moment while sessions were on their way there. It will say itself what has become of
    /// them, and who may still have messages for them.
    ///
    /// Not so if it has had a stand-in that lacked the session. Messages were kept for the node by the stand-in's routes then,
    /// so some may be here alone. The session is taken back, and the two are united.
    mutating func awaitWord(of peer: String, now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for key in self.departures.sortedKeys where key.newOwner == peer {
            guard let departure = self.departures[key], departure.awaitsStandIn, !departure.isNewOwnerLost else {
                continue
            }
            self.departures[key]?.setAwaitsStandIn(false)
            RecoveryBranch.destinationReturnsDuringMigration.mark()
            self.departures[key]?.deadline = now + self.settings.giveTimeout
            if departure.hasMetStandIn { actions += self.cancel(key, now: now) }
        }
        return actions
    }

    /// A node that was restarted, or a stand-in, says which sessions it has. Among them may be some that were on their way
    /// there when the node died.
    mutating func onOwnedAgain(_ sessions: [HeldSession], by peer: String, now: NIODeadline) -> [Action] {
        let primary: NodeID? = self.standIns.first { $0.value == peer }?.key
        var leaving: [String: ClaimKey] = [:]
        for departure in self.departures.values where departure.awaitsStandIn {
            let key: ClaimKey = departure.key
            guard key.newOwner == primary?.name ?? peer else { continue }
            // If its client has connected there since, the session may be a new one. It is then taken back and merged.
            guard !departure.held.contains(where: { $0.from == peer }), primary?.epoch ?? 0 <= key.bootEpochMax else {
                continue
            }
            leaving[departure.claim.clientID] = key
        }
        guard !leaving.isEmpty else { return [] }
        return sessions.flatMap { (session: HeldSession) -> [Action] in
            guard let key: ClaimKey = leaving[session.clientID], let departure: Departure = self.departures[key],
                primary != nil || session.epoch <= departure.claim.epoch
            else { return [] }
            // A failing disk may have stored neither the session's departure nor its return, so the two are merged.
            if self.moves.mayHaveStaleCopy(session.clientID) { return self.cancel(key, now: now) }
            RecoveryBranch.migrationSurvivesDestination.mark()
            return self.onTaken(key, departure.snapshot?.stragglers.sorted() ?? [], now: now)
        }
    }

    /// A node has answered a claim, so its copy does not matter.
    mutating func noteAnswer(_ number: UInt64, of peer: String) {
        // A later process of a node knows nothing of an earlier one's sessions.
        let node: NodeID = self.peers.presumedID(of: peer)
        self.claims[number]?.answered.insert(node)
        self.claims[number]?.copies[node] = nil
    }

    /// A node is dead. From now on the stand-in is waited for.
    mutating func expectStandIn(of peer: String, now: NIODeadline) {
        self.standIns = self.standIns.filter { $0.value != peer }
        for claim in self.claims.values {
            for owner in claim.copies.keys where owner.name == peer {
                self.claims[claim.number]?.copies[owner] = now + self.settings.standInTimeout
            }
        }
    }

    /// Renews the waits of bridges for replicas that are being promoted. Call it before `onTime`.
    ///
    /// Other clients stop waiting, and their sessions are merged later. A bridge with a new session would release the
    /// packet identifiers that are in flight, and send new messages ahead of its backlog.
    package mutating func prolongBridgeClaims(promoting owners: Set<NodeID>, now: NIODeadline) {
        guard !owners.isEmpty else { return }
        let deadline: NIODeadline = now + self.settings.standInTimeout
        for number in self.claims.sortedNumbers(where: { SpecialClientID.isBridge($0.message.clientID) }) {
            guard let claim = self.claims[number], self.claims.connection(of: claim.message.clientID)?.number == number,
                claim.isForAnyNode, claim.refusal == nil, claim.arrivals.values.allSatisfy(\.isPartial),
                !claim.paging.isActive
            else { continue }
            for owner in owners {
                if let due = claim.copies[owner] { self.claims[number]?.copies[owner] = max(due, deadline) }
                if let name = self.standIns[owner], let due = claim.owners[name] {
                    self.claims[number]?.owners[name] = max(due, deadline)
                }
            }
        }
    }

    /// Ends waits for stand-ins that do not come.
    mutating func onCopyTime(_ number: UInt64, now: NIODeadline) {
        guard let copies = self.claims[number]?.copies, !copies.isEmpty else { return }
        self.claims[number]?.copies = copies.filter { $0.value > now }
    }
}

extension TakeoverCore.Claim {
    /// The client may have a session anywhere. If it begins anew, that one must end.
    var isForAnyNode: Bool { self.isNew && !self.isOffered }

    /// Gives up the parts of a session whose old owner died, if the session has come from its copy since: that has all their
    /// messages.
    ///
    /// - Returns: the old owners of these parts.
    mutating func removeReplacedArrivals() -> [String] {
        guard self.arrivals.values.contains(where: { !$0.isPartial }) else { return [] }
        let oldOwners = self.arrivals.filter(\.value.isReplaceableByReplica).keys.sorted()
        for oldOwner in oldOwners { self.arrivals[oldOwner] = nil }
        return oldOwners
    }
}
