import DunlinClusterCore
import LocalBroker
import Logging
import NIOCore
import Support

/// Passes control messages to failover, and makes claims wait for promoted replicas and their wills.
extension MigrationShell {
    func onControl(_ body: ByteBuffer, from peer: String) throws(LinkError) {
        let message = try MigrationMessage.decode(body)
        self.logger.trace(
            "received session control message",
            metadata: ["peer": "\(peer.nodeDisplayName)", "message": "\(message)"]
        )
        self.core.keepsResidualQueues = self.keepsResidualQueues
        try self.onMessage(message, from: peer)
    }

    func onMessage(_ message: MigrationMessage, from peer: String) throws(LinkError) {
        switch message {
        case .claims(let claims): return try self.batcher.onClaims(claims, from: peer)
        case .claim(let claim):
            if self.isInReplica(claim.clientID), self.heldClaims?.append((message, peer)) != nil { return }
            self.expedite(claim.clientID)
            if !claim.isTransfer { self.reportReplicas(claim, peer) }
        // Ignore a report of a replica whose failover has finished, because that replica is obsolete.
        case .replica(_, let primary) where self.failover.hasFailedOver(primary): return
        case .handedOff(_, let holder) where self.failover.hasFailedOver(holder): return
        case .promotedReplica(let notice): self.failover.onPromotion(notice, at: peer)
        case .promotionEnded(let node, let isDone): self.failover.onPromotionEnded(node, isDone: isDone)
        case .replicatedElsewhere(let batch):
            let primary = NodeID(name: peer, epoch: self.hub.peers[peer]?.epoch ?? 0)
            self.failover.hostedReplicas?.noteOtherReplicaNode(
                of: primary,
                resumesSessions: !self.failover.startedEmpty(peer),
                batch
            )
        case .replicaNodes(let nodes): self.failover.promotions?.onReplicaNodes(nodes, of: peer)
        case .noReplica(let primary): self.failover.promotions?.onNoReplica(of: primary, at: peer)
        case .failoverRecords(let failoverRecords): self.failover.onFailoverRecords(failoverRecords, from: peer)
        case .flushed(let number): self.willFlush.onFlushed(number, at: peer)
        case .barrierPassed(let number, let wasLaggingPeer):
            (self.willBarrier ?? self.adoptedWillBarrier).onPassed(number, wasLagging: wasLaggingPeer, at: peer)
        case .residual(let claim, let laggingPeer, _, let isLast, let part) where isLast && part.readableBytes > 0:
            return self.onLastResidualPart(message, claim: claim, laggingPeer: laggingPeer, from: peer)
        case .residualStored(let claim, let laggingPeer, let isStored):
            self.residualQueues.onResponse(
                ClaimKey(destination: peer, number: claim),
                laggingPeer: laggingPeer,
                isStored: isStored
            )
        case .absences(let members): self.failover.onAbsences(members)
        case .heldReplicas(let primaries): self.failover.core.heldReplicas[peer] = primaries
        case .owned(let sessions) where sessions.contains(where: \.isProvisional): self.endedSessions.notify(peer)
        case .ended(let sessions):
            guard self.broker.onEndedSessions(sessions) else {
                throw LinkError(.malformed, "invalid list of ended sessions")
            }
        default: break
        }
        self.carryOut(self.core.onMessage(message, from: peer, now: self.loop.now))
    }

    func onTime() {
        let now: NIODeadline = self.loop.now
        let promoting: Set<NodeID> = self.failover.core.pendingPromotions
        self.core.prolongBridgeClaims(promoting: promoting, now: now)
        self.carryOut(self.core.onTime(now))
    }

    func replicaPromoted(_ name: String, of primary: NodeID) {
        self.carryOut(self.core.onPromotedReplica(name, of: primary, now: self.loop.now))
    }

    func promotedReplicaDismissed(_ name: String) {
        self.carryOut(self.core.onPromotedReplicaDismissed(name, now: self.loop.now))
    }

    func sessionsMigrated(from primary: NodeID) {
        self.carryOut(self.core.onSessionsMigrated(from: primary, now: self.loop.now))
    }

    func redirectResidual(_ key: ClaimKey, of node: NodeID) {
        let done: () -> Void = { [weak self] in
            guard let self else { return }
            self.carryOut(self.core.onResidualRedirected(key, node: node))
        }
        guard self.residualQueues.residualQueue(of: key) == nil else {
            return self.residualQueues.takeResidual(key, of: node, isOrphaned: true) { _ in done() }
        }
        guard let session = self.departing[key] else { return done() }
        session.redirectResidual(done)
    }

    /// Defers other nodes' claims for these clients until `releaseClaims` is called and the clients' wills have been
    /// delivered.
    func actAsPromotedReplica(for clients: ClientIndex) {
        self.heldClaims = []
        self.replicatedClients = clients
        self.willBarrier = WillBarrier(hub: self.hub, failover: self.failover) { [broker] in broker.willCount }
    }

    func releaseClaims() {
        for (claim, peer) in self.heldClaims.take() ?? [] {
            self.carryOut(self.core.onMessage(claim, from: peer, now: self.loop.now))
        }
    }

    /// Tells a claimant which replicas on this node contain the session.
    func reportReplicas(_ claim: MigrationMessage.Claim, _ peer: String) {
        guard let promotions = self.failover.promotions else { return }
        let primaries: [NodeID] = promotions.onClient(claim.clientID)
        guard !primaries.isEmpty else { return }
        let process = NodeID(name: peer, epoch: self.hub.peers[peer]?.epoch ?? 0)
        for primary in primaries where primary != process {
            promotions.send(.replica(claim: claim.number, primary: primary), to: peer)
        }
    }

    /// Calls `body` when the client's will, if it has one, has reached the peers. Claims for clients without a will
    /// must not wait for the will barrier, because the barrier may be waiting for their migrations.
    func afterWill(
        of claim: MigrationMessage.Claim,
        from claimant: String,
        _ fenced: MigrationCore.Fenced,
        releasedBefore: UInt64,
        _ body: @escaping () -> Void
    ) {
        if self.willBarrier == nil, !claim.isTransfer, self.broker.releasedWillCount > releasedBefore {
            return self.broker.drainShards { [weak self] in self?.adoptedWillBarrier.whenPassed(body) }
        }
        if self.willBarrier == nil, !claim.isTransfer, fenced != .claiming,
            self.broker.hasRecentWill(of: claim.clientID)
        {
            return self.broker.drainShards { [weak self] in self?.willFlush.flush(except: claimant, body) }
        }
        guard self.isInReplica(claim.clientID), let barrier = self.willBarrier else { return body() }
        barrier.whenMayRespond(claim, fenced, body)
    }

    private func isInReplica(_ clientID: String) -> Bool {
        self.replicatedClients?.contains(StableHash.hash(clientID)) == true
    }
}
