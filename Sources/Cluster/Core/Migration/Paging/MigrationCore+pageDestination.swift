package import NIOCore

/// The destination's side of a paged transfer: choosing the source of a claim's pages, and cancelling the transfer.
///
/// A claim either pages from one node or receives sessions inline, depending on which has the newest session. The other
/// nodes keep and announce their sessions, which are merged afterwards.
extension MigrationCore {
    // MARK: Responses to a claim

    mutating func onHead(
        _ number: UInt64,
        epoch: UInt64,
        _ part: ByteBuffer,
        isLast: Bool,
        from peer: String,
        now: NIODeadline
    ) -> [Action] {
        // As in `onSubscriptions`, a peer that was briefly declared dead may respond late or begin again.
        let isMissed: Bool = self.id(of: peer).map { self.claims[number]?.replicas[$0] != nil } ?? false
        let earlier: IncomingMigration? = self.claims[number]?.incoming[peer]
        let isAwaited: Bool = self.claims[number]?.awaited.contains(peer) == true
        var head: ByteBuffer = self.claims[number]?.paging.partialHeads.removeValue(forKey: peer) ?? ByteBuffer()
        head.writeImmutableBuffer(part)
        guard isAwaited || isMissed || earlier?.awaitsState == true, self.claims[number]?.paging.admits(peer) == true,
            head.readableBytes <= PageMessage.joinedBytesMax
        else {
            // The peer will take its session back, and then announce it.
            self.late.onResponse(to: number, from: peer)
            return self.decline(number, peer, .outOfSequence, now: now) + self.finishIfDone(number, now: now)
        }
        var actions: [Action] = earlier == nil ? [] : self.drop(number, peer)
        self.claims[number]?.queried.insert(peer)
        self.claims[number]?.awaited.insert(peer)
        guard isLast else {
            self.claims[number]?.paging.partialHeads[peer] = head
            self.claims[number]?.holders[peer] = now + self.settings.holderTimeout
            return actions
        }
        self.noteHolder(number, peer)
        self.onFound(number, epoch: epoch, at: peer)
        self.claims[number]?.paging.heads[peer] = PagedClaim.Head(epoch: epoch, bytes: head)
        self.startPagingTimer(now: now)
        if let clientID = self.claims[number]?.message.clientID {
            actions += self.reportProgress(of: clientID, now: now)
        }
        return actions + self.finishIfDone(number, now: now)
    }

    /// Whether the subscriptions of this peer's session are expected. If the peer is the source of the pages, its
    /// subscriptions end the paging.
    mutating func acceptsSubscriptions(_ number: UInt64, from peer: String) -> Bool {
        guard let claim = self.claims[number] else { return true }
        guard claim.paging.source == peer else { return claim.paging.admits(peer) }
        if let incoming = claim.incoming[peer] { return !incoming.awaitsState && !incoming.isReceived }
        guard self.puller.isComplete(number) else { return false }
        self.puller.remove(number)
        return true
    }

    /// Chooses the source once all nodes have responded, or ends the paging of a refused claim.
    mutating func choosePageSource(_ number: UInt64, now: NIODeadline) -> [Action] {
        guard let claim = self.claims[number], claim.paging.isActive else { return [] }
        var declined: [String] = claim.paging.peers.filter { claim.incoming[$0] == nil }
        if claim.refusal == nil {
            var others: Claim = claim
            others.awaited.subtract(claim.paging.heads.keys)
            let newest: (key: String, value: PagedClaim.Head)? = claim.paging.heads.max {
                ($0.value.epoch, $0.key) < ($1.value.epoch, $1.key)
            }
            guard others.hasAllResponses, let newest else { return [] }
            let paged: IncomingMigration = IncomingMigration(epoch: newest.value.epoch, deadline: now)
            if claim.incoming.allSatisfy({ paged.isNewer(newest.key, than: $0.value, $0.key) }) {
                // Decline the older sessions that are arriving inline, unless their source is dead and therefore cannot
                // take them back.
                declined += claim.incoming.filter { !$0.value.isSourceDead }.keys.sorted()
                declined.removeAll { $0 == newest.key }
                self.claims[number]?.paging.heads[newest.key] = nil
                self.claims[number]?.paging.source = newest.key
                let hasClient: Bool = self.claims.connection(of: claim.message.clientID)?.number == number
                self.puller.add(number, source: newest.key, hasClient: hasClient, head: newest.value.bytes)
            }
        }
        var actions: [Action] = []
        for peer in declined { actions += self.decline(number, peer, .refused, now: now) }
        return actions
    }

    /// The peer has a session, so the claim waits neither for its replica nor for its response.
    private mutating func noteHolder(_ number: UInt64, _ peer: String) {
        self.noteResponse(number, of: peer)
        guard let replicas = self.claims[number]?.replicas else { return }
        self.claims[number]?.replicas = replicas.filter { $0.key.name != peer }
        self.claims[number]?.holders[peer] = nil
    }

    // MARK: Pages

    /// Returns the next steps of the paged transfers. Call it after each input.
    package mutating func pullPages(now: NIODeadline) -> [Action] { self.puller.advance(now: now) }

    package mutating func onPagesOpened(
        _ number: UInt64,
        source: String,
        isAccepted: Bool,
        now: NIODeadline
    ) -> [Action] {
        guard self.claims[number]?.paging.source == source else { return [] }
        guard isAccepted else { return self.failPaging(number, source, .rejected, now: now) }
        self.puller.onOpened(number, now: now)
        return []
    }

    /// - Parameter safeThrough: nil if the broker has rejected the page.
    package mutating func onPageStored(
        _ number: UInt64,
        source: String,
        safeThrough: UInt64?,
        now: NIODeadline
    ) -> [Action] {
        guard self.claims[number]?.paging.source == source else { return [] }
        guard let safeThrough else { return self.failPaging(number, source, .rejected, now: now) }
        self.puller.onStored(number, safeThrough: safeThrough, now: now)
        return []
    }

    // MARK: Cancellation

    /// Whether the claim depends on a paged session that has not arrived completely from this peer.
    func awaitsPagedSession(_ number: UInt64, from peer: String) -> Bool {
        guard let claim = self.claims[number] else { return false }
        return claim.paging.involves(peer) && claim.incoming[peer]?.isReceived != true
    }

    /// Leaves the session at its source, and tells the client to try again.
    mutating func failPaging(
        _ number: UInt64,
        _ source: String,
        _ failure: PageAction.Failure,
        now: NIODeadline
    ) -> [Action] {
        self.refuse(number, .unavailable)
        return self.decline(number, source, failure, now: now) + self.finishIfDone(number, now: now)
    }

    /// Tells a peer to keep its session, and discards the parts that have arrived.
    mutating func decline(_ number: UInt64, _ peer: String, _ failure: PageAction.Failure, now: NIODeadline) -> [Action]
    {
        var actions: [Action] = self.exclude(number, peer, failure)
        if self.claims[number]?.incoming[peer] != nil { actions += self.drop(number, peer) }
        self.noteHolder(number, peer)
        self.claims[number]?.awaited.remove(peer)
        actions.append(self.end(.cancelled(claim: number), to: peer, now: now))
        return actions
    }

    /// Drops a peer's head or pages, and accepts nothing more from that peer for this claim. If the claim is for a
    /// connecting client and then ends without a session, it is repeated.
    mutating func exclude(_ number: UInt64, _ peer: String, _ failure: PageAction.Failure) -> [Action] {
        self.claims[number]?.paging.heads[peer] = nil
        self.claims[number]?.paging.excluded.insert(peer)
        self.claims[number]?.isOvertaken = true
        guard self.claims[number]?.paging.source == peer else { return [] }
        self.claims[number]?.paging.source = nil
        self.puller.remove(number)
        return [.paging(.drop(number, source: peer, failure))]
    }

    /// Drops the pages of a peer that has failed or left. The peer's disk and replica still have the whole queue, so
    /// the claim continues with the promoted replica.
    mutating func onPageSourceAbsent(_ number: UInt64, _ peer: String, hasReplicas: Bool, now: NIODeadline) -> [Action]
    {
        let hasBegun: Bool = self.claims[number]?.paging.partialHeads.removeValue(forKey: peer) != nil
        guard hasBegun || self.awaitsPagedSession(number, from: peer) else { return [] }
        self.outcomes.note(.cancelled(claim: number), to: peer, until: now + self.settings.sourceTimeout, now: now)
        if hasReplicas { self.awaitPromotedReplica(of: peer, for: number, now: now) }
        return self.exclude(number, peer, .sourceUnavailable)
    }
}
