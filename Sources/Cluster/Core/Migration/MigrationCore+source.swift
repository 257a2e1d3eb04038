import DunlinClusterTypes
package import NIOCore

/// The source's side of a migration.
extension MigrationCore {
    mutating func onClaim(_ claim: MigrationMessage.Claim, from peer: String, now: NIODeadline) -> [Action] {
        // The client has connected to the peer, so forget any recent migration of its session from there. Do this even
        // for a deferred claim that is being processed again, because the session may have arrived in the meantime.
        self.recentMigrations.forget(claim.clientID, from: self.peers.presumedID(of: peer))
        if let own = self.claims.connection(of: claim.clientID) {
            if (own.message.epoch, self.name) > (claim.epoch, peer)
                || own.paging.source != nil && own.incoming.isEmpty && claim.isRetry(of: own.message)
            {
                return [.send(.response(claim: claim.number, .refused, epoch: own.message.epoch), to: peer)]
            }
            // Defer the peer's claim until this node's claim has ended. That takes a bounded time, because no claim
            // waits for a later one.
            self.claims[own.number]?.held.append((peer, claim))
            return []
        }
        // Refuse the older claim if this node is fetching the peer's session, or the two nodes would wait for each
        // other. This applies even if the peer's claim is for a connecting client, because the peer defers this node's
        // transfer until that claim ends.
        if let own = self.claims.transfer(of: claim.clientID),
            own.awaited.contains(peer), (own.message.epoch, self.name) > (claim.epoch, peer)
        {
            RecoveryBranch.claimCrossesMerge.mark()
            return [.send(.response(claim: claim.number, .refused, epoch: own.message.epoch), to: peer)]
        }
        if let outgoing = self.outgoing.migration(of: claim.clientID) {
            let key: ClaimKey = outgoing.key
            // Claims are also ordered by epoch and node name while the session is migrating to a third node, which may
            // be waiting for this claimant.
            if (outgoing.claim.epoch, key.destination) > (claim.epoch, peer)
                || outgoing.paging != nil && peer != key.destination && claim.isRetry(of: outgoing.claim)
            {
                return [.send(.response(claim: claim.number, .refused, epoch: outgoing.claim.epoch), to: peer)]
            }
            self.outgoing[key]?.held.append((peer, claim))
            if outgoing.paging != nil, self.outgoing[key]?.holdsCleanStart == true {
                return self.preempt(key, now: now)
            }
            // A repeated claim means that the destination declared this node dead and dropped what it had received.
            return key == ClaimKey(destination: peer, number: claim.number) ? self.cancel(key, now: now) : []
        }
        if self.defers(claim, from: peer) { return [] }
        let outgoing = OutgoingMigration(claim: claim, from: peer, deadline: now + self.settings.sourceTimeout)
        self.outgoing.insert(outgoing)
        return [.fence(outgoing.key, claim)]
    }

    /// Retries a claim that arrived while its client was connecting here as well.
    package mutating func onRetry(
        _ claim: MigrationMessage.Claim,
        from peer: String,
        now: NIODeadline
    ) -> [Action] {
        let epoch: UInt64 = self.outgoing.removeRetry(ClaimKey(destination: peer, number: claim.number))
        guard self.peers.isMember(peer) else {
            self.noteNoResponse(claim.number, of: peer, now: now)
            return []
        }
        guard (epoch, self.name) < (claim.epoch, peer) else {
            return [.send(.response(claim: claim.number, .refused, epoch: epoch), to: peer)]
        }
        return self.onClaim(claim, from: peer, now: now)
    }

    /// The broker has looked for the session.
    package mutating func onFenced(_ key: ClaimKey, _ fenced: Fenced, now: NIODeadline) -> [Action] {
        guard let outgoing = self.outgoing[key] else { return [] }
        switch fenced {
        case .none:
            self.offers?.withdraw(outgoing.claim.clientID, now: now)
            return self.reportHolder(outgoing.claim, to: key.destination)
                + [.send(.response(claim: key.number, .none, epoch: 0), to: key.destination)] + self.end(key, now: now)
        case .claiming:
            // Retry the peer's claim later instead of holding it, because this node's own claim may be waiting for the
            // peer's claim.
            guard !outgoing.isCancelled else { return self.end(key, now: now) }
            self.outgoing.addRetry(of: outgoing)
            return [.retry(outgoing.claim, from: key.destination)] + self.end(key, now: now)
        case .notAuthorized:
            return [.send(.response(claim: key.number, .notAuthorized, epoch: 0), to: key.destination)]
                + self.end(key, now: now)
        case .held(let epoch, let subscriptions, let earlier):
            self.offers?.withdraw(outgoing.claim.clientID, now: now)
            let unsettled = self.laggingPeerTracker.unsettled(ofMigration: earlier)
            let reachable = self.peers.reachable(now)
            let deferred = self.peers.known.filter { !reachable.contains($0.name) }.union(unsettled)
            let publishers = reachable.filter { !self.isAmong(deferred, $0) }.union([self.name, key.destination])
            let session: OutgoingMigration.Session = OutgoingMigration.Session(
                epoch: epoch,
                earlier: earlier,
                unsettled: unsettled
            )
            self.outgoing.onFound(key, session, awaited: publishers, deferred: deferred)
            guard !outgoing.isCancelled else { return self.takeBack(key, now: now) }
            self.outgoing[key]?.deadline = now + self.settings.sourceTimeout
            let parts = MigrationMessage.parts(of: subscriptions)
            return parts.enumerated().map { index, part in
                let isLast = index == parts.count - 1
                return .send(
                    .subscriptions(
                        claim: key.number,
                        epoch: epoch,
                        isLast: isLast,
                        laggingPeers: isLast ? deferred.sorted() : [],
                        part
                    ),
                    to: key.destination
                )
            }
        }
    }

    mutating func captureIfMarked(_ key: ClaimKey) -> [Action] {
        guard let outgoing = self.outgoing[key], case .offered(let session, let wait) = outgoing.phase,
            wait.awaited.isEmpty, wait.deadline != nil
        else { return [] }
        // A marker that arrives from now on is too late, so the messages before it will be forwarded as a backlog.
        let laggingPeers = self.laggingPeers(of: key, session)
        self.outgoing[key]?.beginCapture(laggingPeers: laggingPeers)
        return [.capture(key)]
    }

    /// The session is encoded, with all messages from before the markers.
    package mutating func onCaptured(_ key: ClaimKey, _ image: ByteBuffer, now: NIODeadline) -> [Action] {
        guard let outgoing = self.outgoing[key], case .capturing(_, let snapshot) = outgoing.phase else {
            return []
        }
        self.outgoing[key]?.onCaptured()
        self.outgoing[key]?.deadline = now + self.settings.confirmationTimeout
        self.offers?.open[outgoing.claim.clientID]?.isSent = true
        let parts = MigrationMessage.parts(of: image)
        return parts.enumerated().map { index, part in
            let isLast = index == parts.count - 1
            let laggingPeers = isLast ? snapshot.laggingPeers.sorted() : []
            return .send(
                .state(claim: key.number, isLast: isLast, laggingPeers: laggingPeers, part),
                to: key.destination
            )
        } + self.takeEarlyResiduals(key) + self.offerMore(now: now)
    }

    /// The destination has cancelled or is gone, so the session stays here.
    mutating func cancel(_ key: ClaimKey, now: NIODeadline) -> [Action] {
        guard let outgoing = self.outgoing[key] else { return [] }
        guard !outgoing.isFencing else {
            self.outgoing[key]?.cancelAfterFencing()
            return []
        }
        return self.takeBack(key, now: now)
    }

    /// Resumes the session here. The destination, or a third node that did not know of the session, may have started
    /// another one for the client. All peers are therefore told of it, so that the two are merged.
    private mutating func takeBack(_ key: ClaimKey, now: NIODeadline) -> [Action] {
        guard let outgoing = self.outgoing[key], let epoch = outgoing.sessionEpoch else { return [] }
        let session = HeldSession(clientID: outgoing.claim.clientID, epoch: epoch)
        RecoveryBranch.migrationRolledBack.mark()
        // A node that is absent receives the list of all sessions when it returns.
        let isPresent = self.peers.link(to: key.destination) != .absent
        let recipients = self.peers.linked.union(isPresent ? [key.destination] : [])
        let lists = recipients.sorted().map { Action.send(.owned([session]), to: $0) }
        return [.takeBack(key)] + lists + self.end(key, now: now)
    }

    /// Ends a migration, whether or not the session has left, and processes the claims that it has deferred.
    mutating func end(_ key: ClaimKey, now: NIODeadline) -> [Action] {
        guard let outgoing = self.outgoing.remove(key) else { return [] }
        self.offers?.open[outgoing.claim.clientID] = nil
        return outgoing.held.flatMap { self.onClaim($0.claim, from: $0.from, now: now) } + self.offerMore(now: now)
    }
}
