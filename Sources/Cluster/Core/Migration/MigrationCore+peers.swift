import DunlinClusterTypes
package import NIOCore

/// The effects of link and membership changes on running migrations.
extension MigrationCore {
    package mutating func onLinkUp(_ peer: String, now: NIODeadline) -> [Action] {
        let previous: MigrationPeers.Link = self.peers.link(to: peer)
        guard previous != .up else { return [] }
        var actions: [Action] = []
        if previous == .absent { actions += self.outcomes.of(peer, now: now).map { .send($0, to: peer) } }
        // No claims were sent to the peer while the link was down, so its clients may have started new sessions
        // elsewhere.
        if !self.peers.isReachable(peer, now: now) { actions.append(.listSessions(peer)) }
        for (clientID, epoch) in self.peers.onLinkUp(peer).sorted(by: { $0.key < $1.key }) {
            actions.append(.compare(HeldSession(clientID: clientID, epoch: epoch), peer: peer))
        }
        // The newly linked peer can publish messages, so migrations that are waiting for markers need its marker too.
        for outgoing in self.outgoing.values {
            guard let wait = outgoing.markerWait, !self.isAmong(wait.deferred, peer) else { continue }
            // The marker may already have arrived on the incoming link, and is not sent again.
            if let node = self.id(of: peer), outgoing.isPastMarker(of: node) {
                RecoveryBranch.markerPrecedesLink.mark()
                continue
            }
            self.outgoing[outgoing.key]?.awaitMarker(of: peer)
        }
        for number in self.claims.sortedNumbers {
            for (source, incoming) in self.claims[number]?.incoming.sorted(by: { $0.key < $1.key }) ?? [] {
                guard let transfer = incoming.transfer, !incoming.isReceived, source != peer,
                    !self.isAmong(incoming.unsettled, peer)
                else { continue }
                let node: NodeID? = self.id(of: peer)
                self.claims[number]?.incoming[source]?.onMarkerRequested(from: peer, node: node)
                let markerRequest: MigrationMessage = .markerRequest(
                    claim: number,
                    source: source,
                    tableSequence: transfer.tableSequence
                )
                actions.append(.send(markerRequest, to: peer))
            }
        }
        return actions + self.onLaggingPeerLink(peer, now: now) + self.queryPrimary(peer, now: now)
    }

    /// Records that the link to a peer is down. No migration is cancelled, because the link retransmits unacknowledged
    /// messages unless the peer is declared dead.
    package mutating func onLinkDown(_ peer: String, now: NIODeadline) {
        self.peers.onLinkDown(peer, now: now)
        self.onLaggingPeerLinkDown(peer)
    }

    /// Handles a peer that is declared dead or has left. The control messages in flight to the peer are dropped, unless
    /// they have `isLasting` set.
    ///
    /// - Parameter hasReplicas: the peer has replicas, one of which may be promoted soon.
    /// - Parameter isStopping: this node is shutting down, so it must not store part of a session that the peer keeps.
    package mutating func onPeerAbsent(
        _ peer: String,
        hasReplicas: Bool = false,
        isStopping: Bool = false,
        now: NIODeadline
    ) -> [Action] {
        self.peers.onAbsent(
            peer,
            replicaNodeDeadline: hasReplicas ? now + self.settings.promotedReplicaTimeout : nil,
            now: now
        )
        self.onLaggingPeerLinkDown(peer)
        self.offers?.onPeerAbsent(peer)
        let keepsSessions: Bool = hasReplicas || isStopping || self.promotedReplicas.values.contains(peer)
        self.expectPromotedReplica(of: peer, now: now)
        var actions: [Action] = []
        // Drop the peer's held claims first: the end of an outgoing migration starts the next one.
        var dropped: [UInt64] = []
        for key in self.outgoing.sortedKeys { dropped += self.outgoing[key]?.held.removeClaims(of: peer) ?? [] }
        dropped += self.laggingPeerTracker.removeClaims(of: peer)
        for number in self.claims.sortedNumbers { dropped += self.claims[number]?.held.removeClaims(of: peer) ?? [] }
        for number in dropped.sorted() { self.noteNoResponse(number, of: peer, now: now) }
        for key in self.outgoing.sortedKeys {
            if key.destination == peer, hasReplicas, self.outgoing[key]?.isSent == true,
                self.outgoing[key]?.claim.isMerge == false, self.outgoing[key]?.claim.hasResidualQueue == false
            {
                self.outgoing[key]?.setAwaitsPromotedReplica(true)
                self.outgoing[key]?.deadline = now + self.settings.promotedReplicaTimeout
                if let clientID = self.outgoing[key]?.claim.clientID {
                    actions += self.reportProgress(of: clientID, now: now)
                }
            } else if key.destination == peer {
                // If the peer is alive after all, it is still waiting for the remainder of the session.
                self.noteNoResponse(key.number, of: peer, now: now)
                actions += self.cancel(key, now: now)
            } else {
                self.outgoing[key]?.stopAwaitingMarker(of: peer)
                actions += self.captureIfMarked(key)
            }
        }
        self.late.onPeerAbsent(peer)
        for number in self.claims.sortedNumbers {
            actions += self.onPageSourceAbsent(number, peer, hasReplicas: hasReplicas, now: now)
            if self.claims[number]?.awaited.remove(peer) != nil, hasReplicas {
                self.awaitReplica(of: peer, for: number, now: now)
            }
            self.claims[number]?.queried.remove(peer)
            if let incoming = self.claims[number]?.incoming[peer], !incoming.isReceived {
                // If the peer is alive after all, it must keep the session and announce it.
                self.outcomes.note(
                    .cancelled(claim: number),
                    to: peer,
                    until: now + self.settings.sourceTimeout,
                    now: now
                )
                if hasReplicas { self.awaitPromotedReplica(of: peer, for: number, now: now) }
                // Drop the partial session if its routes are not installed yet, or if no client is waiting for it and
                // the complete session will arrive later from the replica.
                if incoming.transfer == nil || keepsSessions && self.claims[number]?.isForAnyNode == false {
                    actions += self.drop(number, peer)
                }
            }
            // An incomplete session continues with the messages that have arrived here: unless a replica is promoted,
            // no other node has them.
            self.claims[number]?.incoming[peer]?.onSourceDead(hasReplica: hasReplicas)
            for source in self.claims[number].map({ $0.incoming.keys.sorted() }) ?? [] {
                self.claims[number]?.incoming[source]?.stopAwaitingMarker(of: peer)
                self.awaitEarlyResiduals(number, source, now: now)
            }
            actions += self.finishIfDone(number, now: now)
        }
        return actions + self.onSourceDead(peer, now: now) + self.offerMore(now: now)
    }

    /// A peer that is declared dead gets no response. If it is alive after all, it is told to repeat its claim.
    mutating func noteNoResponse(_ number: UInt64, of peer: String, now: NIODeadline) {
        self.outcomes.noteNoResponse(
            ClaimKey(destination: peer, number: number),
            until: now + self.settings.partTimeout
        )
    }
}

extension [(from: String, claim: MigrationMessage.Claim)] {
    /// - Returns: the claims' numbers.
    mutating func removeClaims(of peer: String) -> [UInt64] {
        let removed = self.filter { $0.from == peer }.map(\.claim.number)
        self.removeAll { $0.from == peer }
        return removed
    }
}
