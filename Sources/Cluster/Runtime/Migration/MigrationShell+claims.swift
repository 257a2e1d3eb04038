import DunlinClusterCore
import LocalBroker
import NIOCore

/// Starts this node's claims when `ClaimQueue` allows it.
extension MigrationShell {
    struct PendingClaim {
        var claim: SessionClaim
        /// The node from which a session is expected; nil if none is.
        var source: String?
        /// The claim is a transfer: only `source` is asked, and no client is waiting.
        var isTransfer = false

        func queries(_ peer: String) -> Bool { !self.isTransfer || self.source == peer }
    }

    /// A client has connected and waits for its session.
    func onClaim(_ claim: SessionClaim) {
        let source = claim.isNew && !claim.discards ? self.core.directory.holders(of: claim.clientID)?.last : nil
        let pending: PendingClaim = PendingClaim(claim: claim, source: source)
        guard self.broker.hasRecentWill(of: claim.clientID) else { return self.batcher.add(pending) }
        // Wait until the will has left the shards. The claim then follows the will on every link, so a peer's response
        // confirms the will too.
        self.broker.drainShards { [weak self] in self?.batcher.add(pending) }
    }

    /// Whether sessions that another node has offered are arriving.
    var isAdopting: Bool { self.core.claims.hasTransfer(isNew: true) }

    /// Whether sessions are being merged or handed over. Queued claims wait only while others are running.
    var isMerging: Bool {
        self.core.claims.hasTransfer(isNew: false) || self.core.outgoing.values.contains(where: \.claim.isTransfer)
    }

    func merge(_ claim: SessionClaim, _ peer: String) {
        let pending = PendingClaim(claim: claim, source: peer, isTransfer: true)
        // Offers skip the queue. The peer limits how many it makes at a time, and they time out.
        if claim.isNew { self.start(pending) } else { self.startOrQueue(pending) }
    }

    /// Starts a client's claim now if the claim is queued. Two claims to one session can be ranked only if both have
    /// started.
    func expedite(_ clientID: String) {
        if let pending = self.queue.take(clientID) ?? self.batcher.take(clientID) { self.start(pending) }
    }

    func startNext(after number: UInt64, hasSession: Bool) {
        guard let source = self.queue.onFinished(number, hasSession: hasSession, now: self.loop.now) else { return }
        // Avoid recursion: each claim may finish at once, and thousands may be waiting.
        self.loop.assumeIsolated().execute { [weak self] in
            guard let self else { return }
            self.batcher.collect {
                while let pending = self.queue.next(source: source, now: self.loop.now) { self.start(pending) }
            }
        }
    }

    /// Adds to a claim whether this node already has a session or a residual queue for the client, and the user's
    /// deletion stamp.
    func withCopyFlags(_ claim: MigrationMessage.Claim) -> MigrationMessage.Claim {
        var claim: MigrationMessage.Claim = claim
        if self.residualQueues.hasResidualQueue(of: claim.clientID) { claim.hasResidualQueue = true }
        if self.core.claims[claim.number]?.isNew == false { claim.isMerge = true }
        claim.deletionStamp = self.claims[claim.number]?.deletionStamp
        return claim
    }

    func startOrQueue(_ pending: PendingClaim) {
        self.expedite(pending.claim.clientID)
        if let source = pending.source, self.queue.holds(pending, of: pending.claim.clientID, source: source) { return }
        self.start(pending)
    }

    private func start(_ pending: PendingClaim) {
        if self.core.isCensusDue(sessionCount: self.broker.sessionCount) {
            self.carryOut(self.core.takeCensus(of: self.broker.clientHashes))
        }
        let claim = pending.claim
        let (number, actions) =
            if pending.isTransfer, let peer = pending.source {
                self.core.onMerge(
                    clientID: claim.clientID,
                    userName: claim.userName,
                    epoch: claim.epoch,
                    isNew: claim.isNew,
                    from: peer,
                    now: self.loop.now
                )
            } else {
                self.core.onConnect(
                    clientID: claim.clientID,
                    userName: claim.userName,
                    discards: claim.discards,
                    epoch: claim.epoch,
                    isNew: claim.isNew,
                    replicas: self.failover.promotions?.onClient(claim.clientID) ?? [],
                    now: self.loop.now
                )
            }
        self.claims[number] = claim
        if let source = pending.source { self.queue.onStarted(number, source: source, now: self.loop.now) }
        if pending.isTransfer { self.carryOut(actions) } else { self.batcher.onStarted(number, actions) }
    }
}
