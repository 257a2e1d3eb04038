import DunlinClusterTypes
package import NIOCore

/// Claims and migrations during a failover.
///
/// A client may reconnect before the replica with its session is promoted. The replica node therefore sends `replica`
/// ahead of its response to the claim. If the primary does not respond, the claim then waits for the promoted replica,
/// until `promotedReplicaTimeout` after the primary's death. It waits equally long for any unresponsive node, which
/// might hold the replica.
///
/// A session can also migrate to a node that has already responded. The node that handed it over says so in
/// `handedOff`, or in `replica` if it is a promoted replica. The claim is then *overtaken*, and is repeated if no
/// session arrives.
///
/// A failure can interrupt a migration at three points:
///
/// - The source fails before it has sent `state`. A source also stores the messages that follow the markers, so its
///   replica is complete. When the session arrives from that replica, the destination discards what it has collected in
///   the meantime.
/// - The source fails afterwards, and its replica still contains the session. On linking with the promoted replica,
///   each peer lists its `RecentMigrations` in `migrated`, and the promoted replica deletes those sessions. The list
///   omits a session until its backlogs have arrived, and is ignored for a client that has a residual queue.
/// - The destination fails before it has sent `taken`. The source waits `promotedReplicaTimeout` for an `owned` message
///   that lists the session, from the promoted replica or the restarted destination, and treats that as `taken`. If the
///   claim had `isMerge` or `hasResidualQueue` set, the destination lists the client in any case, so the source resumes
///   its session at once.
extension MigrationCore {
    /// A replica of a failed node has been promoted. Pending claims are sent to it as soon as it is linked.
    package mutating func onPromotedReplica(_ name: String, of primary: NodeID, now: NIODeadline) -> [Action] {
        self.promotedReplicas[primary] = name
        // The promoted replica may have handed over all sessions and ended by the time a client connects.
        if self.isKnown(primary) { self.peers.onReplicaPromoted(of: primary.name) }
        return self.peers.linked.contains(name) ? self.queryPromotedReplica(name, now: now) : []
    }

    /// The primary is alive and has its sessions. Partial sessions from the promoted replica are dropped, and their
    /// claims continue with the primary as soon as it is linked.
    package mutating func onPromotedReplicaDismissed(_ name: String, now: NIODeadline) -> [Action] {
        let primary = self.promotedReplicas.first { $0.value == name }?.key
        var actions: [Action] = []
        for number in self.claims.sortedNumbers {
            let incoming = self.claims[number]?.incoming[name]
            guard incoming?.isReceived != true else { continue }
            let isAwaited = self.claims[number]?.awaited.contains(name) == true || incoming != nil
            if let primary, isAwaited, self.claims[number]?.isForAnyNode == true {
                self.claims[number]?.replicas[primary] = now + self.settings.holderTimeout
                RecoveryBranch.claimReturnsToPrimary.mark()
            }
            if incoming != nil { actions += self.drop(number, name) + self.finishIfDone(number, now: now) }
        }
        return actions
    }

    /// A peer is gone. If it was a promoted replica, another replica of its primary may be promoted next.
    package mutating func awaitNextPromotedReplica(
        after peer: String,
        if hasSeveralReplicas: (String) -> Bool,
        now: NIODeadline
    ) {
        guard let primary = self.promotedReplicas.first(where: { $0.value == peer })?.key,
            hasSeveralReplicas(primary.name)
        else {
            return
        }
        for claim in self.claims.values where claim.isForAnyNode && claim.replicas[primary] == nil {
            guard claim.awaited.contains(peer) || claim.incoming[peer]?.isReceived == false else { continue }
            RecoveryBranch.claimAwaitsNextReplica.mark()
            self.claims[claim.number]?.replicas[primary] = now + self.settings.promotedReplicaTimeout
        }
    }

    /// A promoted replica has handed over all sessions. The claims that still wait for it must be repeated to find
    /// them.
    package mutating func onSessionsMigrated(from primary: NodeID, now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for number in self.claims.sortedNumbers where self.claims[number]?.replicas.removeValue(forKey: primary) != nil
        {
            self.claims[number]?.isOvertaken = true
            actions += self.finishIfDone(number, now: now)
        }
        return actions
    }

    /// A peer lists sessions that it may have received from a promoted replica after responding to the claims for them.
    mutating func noteOvertaken(_ sessions: [HeldSession], by peer: String) {
        guard !self.promotedReplicas.isEmpty, let node = self.id(of: peer) else { return }
        for session in sessions {
            guard let claim = self.claims.connection(of: session.clientID) else { continue }
            if claim.responded.contains(node) { self.claims[claim.number]?.isOvertaken = true }
        }
    }

    /// A replica of `primary` contains the claimed session.
    mutating func onReplica(_ number: UInt64, of primary: NodeID, now: NIODeadline) -> [Action] {
        // Ignore a replica of this node, because this node knows its own sessions.
        guard let claim = self.claims[number], primary.name != self.name, claim.isForAnyNode,
            !claim.responded.contains(primary)
        else { return [] }
        if let name = self.promotedReplicas[primary], claim.queried.contains(name) { return [] }
        let mayRespond = self.peers.isMember(primary.name) && self.isKnown(primary)
        if mayRespond, self.peers.linked.contains(primary.name), !claim.queried.contains(primary.name) {
            return self.query(primary.name, for: number, until: now + self.settings.holderTimeout)
        }
        let timeout = mayRespond ? self.settings.holderTimeout : self.settings.promotedReplicaTimeout
        self.claims[number]?.replicas[primary] = now + timeout
        return self.promotedReplicas[primary].map {
            self.peers.linked.contains($0) ? self.queryPromotedReplica($0, now: now) : []
        } ?? []
    }

    /// Sends the pending claims to a promoted replica that is now linked.
    private mutating func queryPromotedReplica(_ name: String, now: NIODeadline) -> [Action] {
        guard let primary = self.promotedReplicas.first(where: { $0.value == name })?.key else { return [] }
        let departing: [OutgoingMigration] = self.outgoing.values.filter { $0.key.destination == primary.name }
        for outgoing in departing { self.outgoing[outgoing.key]?.sawPromotedReplica = true }
        // Omit a session that is migrating back to the primary, because it may have arrived before the primary died.
        let leaving = Set(departing.map(\.claim.clientID))
        let migrated = self.recentMigrations.sessions(from: primary).filter { !leaving.contains($0.clientID) }
        var actions: [Action] = MigrationMessage.migrated(all: migrated).map { .send($0, to: name) }
        for number in self.claims.sortedNumbers {
            actions += self.query(
                name,
                replacing: primary,
                for: number,
                timeout: self.settings.promotedReplicaTimeout,
                now: now
            )
        }
        return actions
    }

    /// A peer is linked. It may be a promoted replica, or a node that was declared dead. Claims that were waiting for a
    /// replica of the node then ask the node itself.
    mutating func queryPrimary(_ peer: String, now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for number in self.claims.sortedNumbers {
            guard self.claims[number]?.replicas.keys.contains(where: { $0.name == peer }) == true else { continue }
            // The peer's response replaces only the wait for a replica of its current process. If the peer has
            // restarted, it may have lost its data, so the wait for a replica of its earlier process continues.
            let node: NodeID = self.peers.presumedID(of: peer)
            actions += self.query(peer, replacing: node, for: number, timeout: self.settings.holderTimeout, now: now)
        }
        return actions + self.queryPromotedReplica(peer, now: now)
    }

    /// Waits for the peer's response instead of a replica of `primary`.
    private mutating func query(
        _ peer: String,
        replacing primary: NodeID,
        for number: UInt64,
        timeout: TimeAmount,
        now: NIODeadline
    ) -> [Action] {
        let awaitedReplica: Bool = self.claims[number]?.replicas.removeValue(forKey: primary) != nil
        let request: [Action] = self.query(peer, for: number, until: now + timeout)
        guard awaitedReplica, request.isEmpty, let claim: Claim = self.claims[number] else { return request }
        // The peer was already asked. If it has not responded, set a deadline for it, because the wait for the replica,
        // which has just been removed, may have been the claim's last deadline.
        if claim.awaited.contains(peer), claim.holders[peer] == nil {
            self.claims[number]?.holders[peer] = now + timeout
        }
        return self.finishIfDone(number, now: now)
    }

    private mutating func query(_ peer: String, for number: UInt64, until deadline: NIODeadline) -> [Action] {
        guard let claim = self.claims[number], claim.isForAnyNode, !claim.queried.contains(peer) else { return [] }
        self.claims[number]?.queried.insert(peer)
        self.claims[number]?.awaited.insert(peer)
        self.claims[number]?.holders[peer] = deadline
        return [.send(.claim(claim.message), to: peer)]
    }

    /// The deadlines for the promoted replicas that a new claim is sent to. They respond only when they have all
    /// messages for their sessions, which can take longer than at other nodes.
    func promotionsToQuery(_ queried: Set<String>, _ now: NIODeadline) -> [String: NIODeadline] {
        var deadlines: [String: NIODeadline] = [:]
        for name in self.promotedReplicas.values where queried.contains(name) {
            deadlines[name] = now + self.settings.promotedReplicaTimeout
        }
        return deadlines
    }

    /// Makes a claim wait for the promoted replica of a peer that has died, which may have the session.
    mutating func awaitPromotedReplica(of peer: String, for number: UInt64, now: NIODeadline) {
        guard let node = self.id(of: peer), self.claims[number]?.isForAnyNode == true else { return }
        self.claims[number]?.replicas[node] = now + self.settings.promotedReplicaTimeout
    }

    /// A node died before it responded. If it probably had the session, the claim waits for its promoted replica even
    /// without a `replica` message, because the replica node may be unreachable at the moment.
    mutating func awaitReplica(of peer: String, for number: UInt64, now: NIODeadline) {
        guard let clientID = self.claims[number]?.message.clientID, let holders = self.directory.holders(of: clientID),
            holders.last == peer || holders.previous == peer
        else { return }
        self.awaitPromotedReplica(of: peer, for: number, now: now)
    }

    /// Makes a client whose node has just been declared dead wait as long as a client that connected just before the
    /// declaration. After a brief network partition the node is back by then, and its replica node may have been
    /// unreachable too.
    mutating func awaitFailedHolder(of clientID: String, for number: UInt64, now: NIODeadline) {
        guard let peer = self.directory.holders(of: clientID)?.last else { return }
        if let since = self.peers.failureTime(of: peer), let primary = self.id(of: peer),
            self.promotedReplicas[primary] == nil,
            now < since + self.settings.promotedReplicaTimeout
        {
            self.claims[number]?.replicas[primary] = since + self.settings.promotedReplicaTimeout
        }
        // Any node that is slow to respond may be the one with the replica.
        guard let deadline = self.peers.replicaNodeDeadline(of: peer), now < deadline,
            let queried = self.claims[number]?.queried
        else { return }
        self.claims[number]?.holders.merge(queried.map { ($0, deadline) }, uniquingKeysWith: max)
    }

    /// Records the sessions that have arrived completely.
    mutating func noteMigrations(of claim: Claim, now: NIODeadline) {
        guard claim.refusal == nil else { return }
        let session = OfferedSession(
            clientID: claim.message.clientID,
            userName: claim.message.userName,
            epoch: claim.message.epoch
        )
        for (source, incoming) in claim.incoming where !incoming.isPartial {
            if let sourceID = self.id(of: source) { self.recentMigrations.note(session, from: sourceID, now: now) }
        }
    }

    /// A destination was briefly declared dead and has returned. It will report the outcome of its migrations itself,
    /// together with their lagging peers.
    ///
    /// The exception is a destination whose promoted replica lacked the session. Peers built their backlogs for it from
    /// that replica's routes, so some messages may exist only here. The session is then taken back, and the two are
    /// merged.
    mutating func awaitSessionList(of peer: String, now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for key in self.outgoing.sortedKeys where key.destination == peer {
            guard let outgoing = self.outgoing[key], outgoing.awaitsPromotedReplica, !outgoing.isDestinationLost else {
                continue
            }
            self.outgoing[key]?.setAwaitsPromotedReplica(false)
            RecoveryBranch.destinationReturnsDuringMigration.mark()
            self.outgoing[key]?.deadline = now + self.settings.sourceTimeout
            if outgoing.sawPromotedReplica { actions += self.cancel(key, now: now) }
        }
        return actions
    }

    /// A restarted node or a promoted replica has listed its sessions. This confirms those that were migrating there
    /// when the node died.
    mutating func onListedByDestination(_ sessions: [HeldSession], by peer: String, now: NIODeadline) -> [Action] {
        let primary: NodeID? = self.promotedReplicas.first { $0.value == peer }?.key
        var leaving: [String: ClaimKey] = [:]
        for outgoing in self.outgoing.values where outgoing.awaitsPromotedReplica {
            let key: ClaimKey = outgoing.key
            guard key.destination == primary?.name ?? peer else { continue }
            // If the client has connected to the peer since, the listed session may be a new one. The departing session
            // is then taken back, and the two are merged.
            guard !outgoing.held.contains(where: { $0.from == peer }), primary?.epoch ?? 0 <= key.bootEpochMax else {
                continue
            }
            leaving[outgoing.claim.clientID] = key
        }
        guard !leaving.isEmpty else { return [] }
        return sessions.flatMap { (session: HeldSession) -> [Action] in
            guard let key: ClaimKey = leaving[session.clientID], let outgoing: OutgoingMigration = self.outgoing[key],
                primary != nil || session.epoch <= outgoing.claim.epoch
            else { return [] }
            // The listed session may be a stale copy from before it migrated here, if the destination's disk stored
            // neither its departure nor its return. Take the session back, so that the two copies are merged.
            if self.recentMigrations.mayHaveStaleCopy(session.clientID) { return self.cancel(key, now: now) }
            RecoveryBranch.migrationSurvivesDestination.mark()
            return self.onTaken(key, outgoing.snapshot?.laggingPeers.sorted() ?? [], now: now)
        }
    }

    /// A node has responded to a claim, so the claim need not wait for its replica.
    mutating func noteResponse(_ number: UInt64, of peer: String) {
        // The response counts only for the peer's current process, which may know nothing of an earlier process's
        // sessions.
        let node: NodeID = self.peers.presumedID(of: peer)
        self.claims[number]?.responded.insert(node)
        self.claims[number]?.replicas[node] = nil
    }

    /// A node is dead, so the claims that were waiting for it now wait for its promoted replica.
    mutating func expectPromotedReplica(of peer: String, now: NIODeadline) {
        self.promotedReplicas = self.promotedReplicas.filter { $0.value != peer }
        for claim in self.claims.values {
            for primary in claim.replicas.keys where primary.name == peer {
                self.claims[claim.number]?.replicas[primary] = now + self.settings.promotedReplicaTimeout
            }
        }
    }

    /// Renews the waits of bridges for replicas that are being promoted. Call it before `onTime`.
    ///
    /// Other clients stop waiting and get new sessions, which are merged later. A bridge must keep waiting, because
    /// with a new session it would release the packet identifiers that are in flight, and send new messages ahead of
    /// its backlog.
    package mutating func prolongBridgeClaims(promoting primaries: Set<NodeID>, now: NIODeadline) {
        guard !primaries.isEmpty else { return }
        let deadline: NIODeadline = now + self.settings.promotedReplicaTimeout
        for number in self.claims.sortedNumbers(where: { SpecialClientID.isBridge($0.message.clientID) }) {
            guard let claim = self.claims[number], self.claims.connection(of: claim.message.clientID)?.number == number,
                claim.isForAnyNode, claim.refusal == nil, claim.incoming.values.allSatisfy(\.isPartial),
                !claim.paging.isActive
            else { continue }
            for primary in primaries {
                if let due = claim.replicas[primary] { self.claims[number]?.replicas[primary] = max(due, deadline) }
                if let name = self.promotedReplicas[primary], let due = claim.holders[name] {
                    self.claims[number]?.holders[name] = max(due, deadline)
                }
            }
        }
    }

    /// Ends the waits for replicas that were not promoted in time.
    mutating func onReplicaTime(_ number: UInt64, now: NIODeadline) {
        guard let replicas = self.claims[number]?.replicas, !replicas.isEmpty else { return }
        self.claims[number]?.replicas = replicas.filter { $0.value > now }
    }
}

extension MigrationCore.Claim {
    /// The client's session may be on any node. Even with a clean start, that session must be found in order to end it.
    var isForAnyNode: Bool { self.isNew && !self.isOffered }

    /// Drops the partial sessions of dead sources if a complete one has since arrived from a replica, which has all
    /// their messages.
    ///
    /// - Returns: the sources of the dropped sessions.
    mutating func removeReplacedMigrations() -> [String] {
        guard self.incoming.values.contains(where: { !$0.isPartial }) else { return [] }
        let sources = self.incoming.filter(\.value.isReplaceableByReplica).keys.sorted()
        for source in sources { self.incoming[source] = nil }
        return sources
    }
}
