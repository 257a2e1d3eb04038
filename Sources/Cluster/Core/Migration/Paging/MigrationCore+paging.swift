import NIOCore

/// The messages and timers of paged transfers, which `PagePuller` describes.
extension MigrationCore {
    private static let progressInterval: TimeAmount = .seconds(1)

    /// Whether a paged transfer to or from this node is running, or was within the last second.
    package var isPaging: Bool { self.pagingTimer != nil }

    /// Whether this node's claim for the client has waited behind a paged transfer between other nodes.
    package func wasHeldByPaging(_ clientID: String) -> Bool { self.ownClaim(of: clientID)?.paging.wasHeld == true }

    mutating func onPageMessage(
        _ message: PageMessage,
        _ number: UInt64,
        from peer: String,
        now: NIODeadline
    ) -> [Action] {
        switch message {
        case .head(let epoch, let isLast, let part):
            self.peers.onResponse(from: peer)
            return [Action.observe(epoch: epoch)]
                + self.onHead(number, epoch: epoch, part, isLast: isLast, from: peer, now: now)
        case .pull(let bytes, let safeThrough):
            return self.onPull(
                ClaimKey(destination: peer, number: number),
                bytes: bytes,
                safeThrough: safeThrough,
                now: now
            )
        case .page(let through, let isLast, let isCaughtUp, let part):
            // The source may have sent the page before it received this node's cancellation.
            guard self.claims[number]?.paging.source == peer else { return [] }
            self.peers.onResponse(from: peer)
            guard self.puller.onPart(number, part, now: now) else {
                return self.failPaging(number, peer, .outOfSequence, now: now)
            }
            guard isLast, let page = self.puller.takePage(number, isCaughtUp: isCaughtUp, now: now) else { return [] }
            return [.paging(.store(number, source: peer, page: page, through: through))]
        case .progress:
            self.peers.onResponse(from: peer)
            return self.onProgress(number, from: peer, now: now)
        case .keepAlive:
            return self.onKeepAlive(ClaimKey(destination: peer, number: number), now: now)
        }
    }

    // MARK: Waiting claims

    /// Reports progress for a claim that has just arrived, if the claim must wait for pages or for the replica of a
    /// failed destination. The claiming node may not know that the session is here, and would otherwise stop waiting
    /// too early.
    mutating func reportProgressIfDelayed(_ clientID: String, now: NIODeadline) -> [Action] {
        let own: PagedClaim? = self.ownClaim(of: clientID)?.paging
        let isLeaving =
            self.outgoing.migration(of: clientID).map { $0.paging != nil || $0.awaitsPromotedReplica } ?? false
        guard isLeaving || own?.isActive == true || own?.wasHeld == true else { return [] }
        return self.reportProgress(of: clientID, now: now)
    }

    /// Sends `progress` to the nodes whose claims wait here for a client's session, which renews their deadlines.
    ///
    /// - Parameter epoch: if not nil, only later claims are renewed, so that a forwarded report cannot circulate.
    mutating func reportProgress(of clientID: String, after epoch: UInt64? = nil, now: NIODeadline) -> [Action] {
        var held: [(from: String, claim: MigrationMessage.Claim)] = self.ownClaim(of: clientID)?.held ?? []
        if let outgoing = self.outgoing.migration(of: clientID) {
            held += outgoing.held
            if outgoing.isFencing, !outgoing.isCancelled {
                self.outgoing[outgoing.key]?.deadline = now + self.settings.sourceTimeout
                held.append((from: outgoing.key.destination, claim: outgoing.claim))
            }
        }
        var keys: [ClaimKey] = []
        if let epoch {
            held = held.filter { ($0.claim.epoch, $0.from) > (epoch, self.name) }
        } else {
            keys = self.outgoing.retryKeys(of: clientID)
        }
        keys += held.map { ClaimKey(destination: $0.from, number: $0.claim.number) }
        return keys.map { Action.send(.paging(claim: $0.number, .progress), to: $0.destination) }
    }

    private mutating func onProgress(_ number: UInt64, from peer: String, now: NIODeadline) -> [Action] {
        // A session that is arriving inline cannot wait, because its source would take it back.
        guard let claim = self.claims[number], claim.awaited.contains(peer), claim.refusal == nil,
            claim.paging.source == nil, claim.incoming.values.allSatisfy(\.isPartial)
        else { return [] }
        self.claims[number]?.holders[peer] = now + max(self.settings.holderTimeout, self.settings.partTimeout)
        self.claims[number]?.paging.wasHeld = true
        return self.reportProgress(of: claim.message.clientID, after: claim.message.epoch, now: now)
    }

    private func ownClaim(of clientID: String) -> Claim? {
        self.claims.connection(of: clientID) ?? self.claims.transfer(of: clientID)
    }

    // MARK: Time

    mutating func startPagingTimer(now: NIODeadline) {
        if self.pagingTimer == nil { self.pagingTimer = now + Self.progressInterval }
    }

    mutating func onPagingTime(_ now: NIODeadline) -> [Action] {
        guard let due = self.pagingTimer, due <= now else { return [] }
        self.pagingTimer = nil
        let stalled: [String: PageAction.Failure] = self.puller.stalledSources(
            timeout: self.settings.partTimeout,
            now: now
        )
        var clients: Set<String> = []
        var actions: [Action] = []
        for number in self.claims.sortedNumbers(where: \.paging.isActive) {
            guard let claim = self.claims[number] else { continue }
            if let source = claim.paging.source, claim.incoming[source] == nil, let failure = stalled[source] {
                actions += self.failPaging(number, source, failure, now: now)
                continue
            }
            clients.insert(claim.message.clientID)
            for peer in claim.paging.peers where claim.incoming[peer] == nil {
                actions.append(.send(.paging(claim: number, .keepAlive), to: peer))
            }
        }
        for outgoing in self.outgoing.values where outgoing.paging != nil {
            clients.insert(outgoing.claim.clientID)
        }
        for clientID in clients.sorted() { actions += self.reportProgress(of: clientID, now: now) }
        if !clients.isEmpty { self.startPagingTimer(now: now) }
        return actions
    }
}

extension MigrationMessage.Claim {
    /// Whether the client has given up on the connection for which its queue is being paged, and wants that queue here.
    ///
    /// Such a claim is refused at once, so that the client soon tries the source, which serves the client without a
    /// transfer. If the client waited at each node, the queue would follow it from one node to the next.
    func isRetry(of paged: MigrationMessage.Claim) -> Bool { !paged.isTransfer && !self.isTransfer && !self.discards }
}
