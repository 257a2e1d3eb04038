import DunlinClusterTypes
package import NIOCore

/// The destination's side of a migration.
extension MigrationCore {
    /// A client has connected here.
    ///
    /// - Parameters:
    ///   - isNew: the client has no session here yet.
    ///   - replicas: the primaries whose replicas on this node contain the session.
    /// - Returns: the claim's number, and the actions. The action `finish` ends the claim, now or later.
    package mutating func onConnect(
        clientID: String,
        userName: String?,
        discards: Bool,
        epoch: UInt64,
        isNew: Bool = true,
        replicas: [NodeID] = [],
        now: NIODeadline
    ) -> (number: UInt64, actions: [Action]) {
        let message = MigrationMessage.Claim(
            number: self.nextNumber(),
            epoch: epoch,
            discards: discards,
            clientID: clientID,
            userName: userName
        )
        // A client that discards its old session, or has one here, need not wait for unresponsive nodes.
        let holders = isNew && !discards ? self.likelyHolders(of: clientID, now) : [:]
        let queried = self.peers.reachable(now).union(holders.keys)
        let claim = Claim(
            message: message,
            isNew: isNew,
            awaited: queried,
            deadline: now + self.settings.responseTimeout,
            holders: isNew ? holders.merging(self.promotionsToQuery(queried, now)) { $1 } : holders,
            queried: queried
        )
        self.claims.insert(claim)
        if isNew, !discards { self.awaitFailedHolder(of: clientID, for: message.number, now: now) }
        for primary in replicas { _ = self.onReplica(message.number, of: primary, now: now) }
        let sends: [Action] = self.peers.onQueried(queried, now: now).map { .send(.claim(message), to: $0) }
        return (message.number, sends + self.finishIfDone(message.number, now: now))
    }

    /// Claims a peer's older session of a client in order to merge it with the one here, or adopts an offered session.
    package mutating func onMerge(
        clientID: String,
        userName: String?,
        epoch: UInt64,
        isNew: Bool = false,
        from peer: String,
        now: NIODeadline
    ) -> (number: UInt64, actions: [Action]) {
        let isReachable = self.peers.isReachable(peer, now: now)
        // Try again when there is a link. Epoch 0 is enough, because the peer's session is the older one in any case.
        if !isReachable { self.peers.compareLater(clientID, epoch: 0, at: peer) }
        // The peer's claim may have arrived after the broker reserved the session for this merge. That claim then waits
        // for the merge, while the peer would defer the merge until its claim ends. End the merge at once; the peer's
        // claim resolves the duplicate.
        let queriesPeer: Bool = isReachable && (isNew || !self.isFencing(clientID, for: peer))
        let message = MigrationMessage.Claim(
            number: self.nextNumber(),
            epoch: epoch,
            discards: false,
            clientID: clientID,
            userName: userName,
            isTransfer: true
        )
        let claim = Claim(
            message: message,
            isNew: isNew,
            awaited: queriesPeer ? [peer] : [],
            deadline: now + self.settings.responseTimeout,
            // After a partition the response may queue behind a backlog, and starting again would only add to the load.
            holders: [peer: now + self.settings.holderTimeout],
            isOffered: isNew
        )
        self.claims.insert(claim)
        let sends: [Action] = queriesPeer ? [.send(.claim(message), to: peer)] : []
        return (message.number, sends + self.finishIfDone(message.number, now: now))
    }

    /// Whether a claim from the peer is waiting for the broker to release the client's session.
    private func isFencing(_ clientID: String, for peer: String) -> Bool {
        guard let outgoing = self.outgoing.migration(of: clientID), outgoing.isFencing else { return false }
        return outgoing.key.destination == peer || outgoing.held.contains { $0.from == peer && !$0.claim.isTransfer }
    }

    mutating func onResponse(
        _ number: UInt64,
        _ decision: MigrationMessage.Decision,
        epoch: UInt64,
        from peer: String,
        now: NIODeadline
    ) -> [Action] {
        self.peers.onResponse(from: peer)
        self.noteResponse(number, of: peer)
        self.late.onResponse(to: number, from: peer)
        if self.awaitsPagedSession(number, from: peer) {
            if decision == .refused { self.refuse(number, .superseded) }
            return self.decline(number, peer, .takenBack, now: now) + self.finishIfDone(number, now: now)
        }
        let incoming = self.claims[number]?.incoming[peer]
        if incoming?.isReceived == false || decision == .none && epoch > 0 && incoming?.isPartial != false {
            return self.onTakenBack(number, peer, now: now)
        }
        // The claim may be complete anyway, if this response has ended its wait for a replica.
        guard self.claims[number]?.awaited.remove(peer) != nil else { return self.finishIfDone(number, now: now) }
        switch decision {
        case .none: break
        case .refused: self.refuse(number, .superseded)
        case .notAuthorized: self.refuse(number, .notAuthorized)
        }
        return self.finishIfDone(number, now: now)
    }

    /// Handles a source that has declared this node dead, and has taken back the session that it had begun to send. The
    /// claim restarts, unless the client has received a session from another node. In that case, the two sessions are
    /// merged later.
    private mutating func onTakenBack(_ number: UInt64, _ source: String, now: NIODeadline) -> [Action] {
        guard let claim = self.claims[number] else { return [] }
        RecoveryBranch.claimRestartsAfterRollback.mark()
        // The source may have restarted the migration since.
        let cancelled = self.end(.cancelled(claim: number), to: source, now: now)
        let dropped = claim.incoming[source] == nil ? [] : [cancelled] + self.drop(number, source)
        self.claims[number]?.awaited.remove(source)
        if claim.isForAnyNode, self.claims[number]?.incoming.isEmpty == true { self.refuse(number, .interrupted) }
        return dropped + self.finishIfDone(number, now: now)
    }

    mutating func refuse(_ number: UInt64, _ refusal: Refusal) {
        // Only `notAuthorized` can be lifted later, so it must not hide another refusal.
        if [nil, .notAuthorized].contains(self.claims[number]?.refusal) { self.claims[number]?.refusal = refusal }
        // The client is refused, so there is no need to wait for unresponsive nodes.
        self.claims[number]?.holders = [:]
    }

    struct Part {
        var bytes: ByteBuffer
        var isLast: Bool
        var laggingPeers: Set<NodeID>
    }

    mutating func onSubscriptions(
        _ number: UInt64,
        epoch: UInt64,
        _ part: Part,
        from peer: String,
        now: NIODeadline
    ) -> [Action] {
        self.peers.onResponse(from: peer)
        guard self.acceptsSubscriptions(number, from: peer) else {
            return self.decline(number, peer, .outOfSequence, now: now) + self.finishIfDone(number, now: now)
        }
        // The peer may have been declared dead briefly, so that the claim now awaits its replica instead.
        let isMissed = self.id(of: peer).map { self.claims[number]?.replicas[$0] != nil } ?? false
        if isMissed { self.claims[number]?.queried.insert(peer) }
        self.noteResponse(number, of: peer)
        let isFirst = self.claims[number]?.awaited.remove(peer) != nil || isMissed
        if isFirst {
            // The peer still has the session of its previous process, so the claim need not wait for a replica of the
            // peer.
            if let replicas = self.claims[number]?.replicas {
                self.claims[number]?.replicas = replicas.filter { $0.key.name != peer }
            }
            self.onFound(number, epoch: epoch, at: peer)
        }
        // Restart the migration if the peer is sending the session again. That happens if the peer was declared dead
        // while sending it, or if its first response arrived after the claim was repeated. The messages that arrived
        // here meanwhile are dropped, because they have reached the peer too.
        var incoming = self.claims[number]?.incoming[peer]
        let isRepeated = incoming.map { isFirst || $0.awaitsState } ?? false
        let dropped = isRepeated ? self.drop(number, peer) : []
        if isFirst || isRepeated { incoming = IncomingMigration(epoch: epoch, deadline: now) }
        let subscriptions: ByteBuffer? = incoming?.onSubscriptions(
            part.bytes,
            isLast: part.isLast,
            unsettled: part.laggingPeers
        )
        guard var incoming, let subscriptions else {
            // The claim had stopped waiting for this peer.
            guard part.isLast else { return dropped }
            let compare = self.late.onResponse(to: number, from: peer).map { clientID in
                Action.compare(HeldSession(clientID: clientID, epoch: epoch), peer: peer)
            }
            return dropped + [self.end(.cancelled(claim: number), to: peer, now: now)] + (compare.map { [$0] } ?? [])
                + self.finishIfDone(number, now: now)
        }
        incoming.deadline = now + self.settings.partTimeout
        self.claims[number]?.incoming[peer] = incoming
        let declined: [Action] = self.choosePageSource(number, now: now)
        guard part.isLast, self.claims[number]?.incoming[peer] != nil else { return dropped + declined }
        return dropped + declined + [Action.install(number, source: peer, subscriptions)]
    }

    /// An arriving session's routes are installed.
    ///
    /// - Parameter tableSequence: the change of this node's table that contains them; nil if the subscriptions could
    ///   not be decoded.
    package mutating func onInstalled(
        _ number: UInt64,
        source: String,
        tableSequence: UInt64?,
        now: NIODeadline
    ) -> [Action] {
        guard var incoming = self.claims[number]?.incoming[source], incoming.isInstalling else { return [] }
        guard let tableSequence else { return self.fail(number, source, now: now) }
        let key = ClaimKey(destination: self.name, number: number)
        let peers = self.peers.reachable(now).filter { !self.isAmong(incoming.unsettled, $0) }.union([source])
        incoming.onInstalled(
            tableSequence: tableSequence,
            awaitedMarkers: peers.union([self.name]),
            queried: Set(peers.compactMap(self.id))
        )
        self.claims[number]?.incoming[source] = incoming
        let markerRequest: MigrationMessage = .markerRequest(
            claim: number,
            source: source,
            tableSequence: tableSequence
        )
        return peers.sorted().map { .send(markerRequest, to: $0) } + [.quiesce(key, source: source, tableSequence: 0)]
    }

    /// The last part of an arriving session's state has been received.
    package mutating func onComplete(
        _ number: UInt64,
        source: String,
        isReadable: Bool,
        now: NIODeadline
    ) -> [Action] {
        guard var incoming = self.claims[number]?.incoming[source] else { return [] }
        guard isReadable else { return self.fail(number, source, now: now) }
        // The source may have stopped waiting for some markers, which then may not arrive here either.
        incoming.deadline = now + self.settings.markerTimeout
        // The source keeps no messages of nodes that it has not met yet, so this node must accept them at once.
        let unmet: Set<NodeID> = incoming.onLastPart(known: self.peers.known.filter { $0.name != source })
        self.claims[number]?.incoming[source] = incoming
        self.awaitEarlyResiduals(number, source, now: now)
        return unmet.sorted().map { .markerForArriving(number, source: source, origin: $0.name) }
            + self.finishIfDone(number, now: now)
    }

    /// The sessions that a finished claim has brought are stored.
    package mutating func onStored(_ number: UInt64, now: NIODeadline) -> [Action] {
        self.outcomes.onStored(number).map { source in
            let laggingPeers =
                self.laggingPeerTracker[MigrationKey(number: number, source: source)]?.nodes.keys.sorted() ?? []
            return self.end(.taken(claim: number, laggingPeers: laggingPeers), to: source, now: now)
        }
    }

    mutating func end(_ message: MigrationMessage, to source: String, now: NIODeadline) -> Action {
        self.outcomes.note(message, to: source, until: now + self.settings.confirmationTimeout, now: now)
        return .send(message, to: source)
    }

    /// Cancels a migration. The source keeps the session, and the client is told to try again.
    private mutating func fail(_ number: UInt64, _ source: String, now: NIODeadline) -> [Action] {
        self.refuse(number, .unavailable)
        return self.drop(number, source) + [self.end(.cancelled(claim: number), to: source, now: now)]
            + self.finishIfDone(number, now: now)
    }

    mutating func drop(_ number: UInt64, _ source: String) -> [Action] {
        self.claims[number]?.incoming[source] = nil
        let isPaged: Bool = self.claims[number]?.paging.source == source
        let pages: [Action] = isPaged ? self.exclude(number, source, .stateMissing) : []
        return pages + [.abandon(number, source: source)]
    }

    mutating func onTime(_ number: UInt64, _ now: NIODeadline) -> [Action] {
        self.onReplicaTime(number, now: now)
        guard let claim = self.claims[number] else { return [] }
        var actions = self.onUnresponsive(number, claim, now)
        for source in claim.incoming.keys.sorted() {
            guard let incoming = claim.incoming[source], !incoming.isDone, incoming.deadline <= now else { continue }
            if incoming.isReceived {
                self.claims[number]?.incoming[source]?.stopWaiting()
            } else {
                actions += self.fail(number, source, now: now)
            }
        }
        return actions + self.finishIfDone(number, now: now)
    }

    mutating func finishIfDone(_ number: UInt64, now: NIODeadline) -> [Action] {
        let actions: [Action] = self.choosePageSource(number, now: now)
        let peers: [String] = self.claims[number]?.paging.peers ?? []
        if peers.contains(where: { self.awaitsPagedSession(number, from: $0) }) { return actions }
        return actions + self.finishIfArrived(number, now: now)
    }

    private mutating func finishIfArrived(_ number: UInt64, now: NIODeadline) -> [Action] {
        guard var claim = self.claims[number], claim.hasAllResponses,
            claim.incoming.values.allSatisfy(\.isDone)
        else {
            return []
        }
        if claim.refusal == nil, claim.mayBeSuperseded(at: now) { claim.refusal = .superseded }
        if claim.isOvertaken, claim.isForAnyNode, claim.incoming.isEmpty, claim.refusal == nil {
            claim.refusal = .interrupted
            RecoveryBranch.claimMissedAdoption.mark()
        }
        // Two users can each create a session with the same client ID during a network partition. Each user keeps their
        // own session.
        if claim.refusal == .notAuthorized, claim.message.userName != nil, !claim.message.isTransfer,
            !claim.isNew || !claim.incoming.isEmpty
        {
            claim.refusal = nil
        }
        if self.claims.remove(claim), claim.refusal == nil {
            self.outgoing.onConnected(claim.message.clientID, epoch: claim.message.epoch)
        }
        let replaced = claim.removeReplacedMigrations()
        self.late.onFinished(claim)
        let sources = claim.incoming.sorted { $0.value.isNewer($0.key, than: $1.value, $1.key) }.map(\.key)
        self.noteMigrations(of: claim, now: now)
        self.outcomes.awaitStorage(of: number, sources: sources)
        if claim.refusal == nil { self.directory.forget(claim.message.clientID, upTo: claim.message.epoch) }
        var actions = replaced.map { Action.abandon(number, source: $0) }
        actions += sources.flatMap { self.noteLaggingPeers(number, $0, claim, now: now) }
        // A promoted replica has no replica of its own, so the sessions that came from it are never listed.
        for source in sources where self.promotedReplicas.values.contains(source) {
            self.recentMigrations.removeSessions(from: self.peers.presumedID(of: source))
        }
        if claim.isOffered, !sources.isEmpty {
            // Only the source was asked. Tell the other nodes where the session is.
            let session = HeldSession(clientID: claim.message.clientID, epoch: claim.message.epoch)
            actions += self.peers.linked.subtracting(sources).sorted().map { .send(.owned([session]), to: $0) }
        }
        actions.append(.finish(number, sources: sources, claim.refusal))
        for held in claim.held { actions += self.onClaim(held.claim, from: held.from, now: now) }
        return actions
    }
}
