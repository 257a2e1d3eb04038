package import DunlinClusterTypes
package import NIOCore

/// Decides which node has a client's session, and migrates the session there.
///
/// A client may connect to any node, and no node decides for the others. The node to which the client connects is the
/// *destination*. It sends a *claim* to all linked peers, and sends CONNACK when they have responded. The node that
/// holds the session is the *source*. Publishers on all nodes continue meanwhile, so both ends must agree on who queues
/// each message. Every node therefore inserts a *marker* at the same position in its streams to both of them.
///
/// The invariant: the source queues the messages before each node's marker, and the destination those after it. Each
/// QoS 1 or 2 message is thus queued once, in its publisher's order. Markers do not apply to shared subscriptions,
/// where the selected member always receives the message. QoS 0 messages are not migrated.
///
/// ```text
/// destination                   source                    every other node
///   │── claim ───────────────────▶│── (sent to all) ──────────▶│
///   │◀───────────────────────────── response: no session ──────│
///   │◀── subscriptions ───────────│  the old connection is closed
///   │   (subscribes)              │
///   │── markerRequest ───────────▶│── (sent to all) ──────────▶│  "send your marker"
///   │◀── marker ──────────────────│◀───────────── marker ──────│  once its publishers see the new routes
///   │── marker ──────────────────▶│
///   │◀────────────────────────────────────────── marker ───────│
///   │◀── state ───────────────────│  after all markers have arrived
///   │   (sends CONNACK, stores)   │
///   │── taken ───────────────────▶│  deletes the session
/// ```
///
/// Before it sends `state`, the source also waits up to 5 s for its peers to acknowledge the client's unreleased QoS 2
/// messages, as it does before PUBREC. `IncomingMigration` and `OutgoingMigration` hold the phases at the two ends, and
/// `Settings` the timeouts.
///
/// Two claims for one client can cross. Each has an epoch from a hybrid logical clock. The higher epoch wins, then the
/// higher node name, and the other connection is refused. A node refuses a lower claim at once and defers a higher one,
/// so claims wait only for earlier ones and cannot deadlock. An established session yields to every later claim, as it
/// does between two connections to one node.
///
/// Failures:
/// - A peer does not respond. The claim waits briefly, or longer if the peer may have the session
///   (`MigrationCore+holders.swift`). A session that turns up later is merged with the client's new one.
/// - A third node cannot send its marker. The migration continues without it (`LaggingPeerTracker`).
/// - The destination cancels, stalls or is declared dead. The source has kept the session and its incoming messages
///   until `taken`, so it resumes the session. If a destination with replicas dies after `state`, the source first
///   waits for the promoted replica, which may have the session (`MigrationCore+promotions.swift`).
/// - The source stalls. The destination sends `cancelled` and refuses the client.
/// - The source is declared dead. The destination continues with the subscriptions and the messages that it has
///   received, unless the source's promoted replica supplies the whole session.
/// - Either end was wrongly declared dead. The source then tells the destination to claim again (`ClaimOutcomes`), or
///   the destination repeats its claim with the same number. The migration restarts.
///
/// A deep queue is copied before the subscriptions (`PagePuller`). The same protocol also moves sessions without a
/// connecting client, for a merge or at shutdown. Such a claim is a *transfer*.
///
/// A value without I/O or clock. Each input returns the actions that `MigrationShell` must carry out, in order.
package struct MigrationCore: Sendable {
    package struct Settings: Hashable, Sendable {
        /// How long the destination waits for a peer's response, unless that peer may have the session.
        package var responseTimeout = TimeAmount.seconds(1)
        /// How long the destination waits for an unresponsive peer that may have the session. The wait counts from when
        /// the peer became unresponsive, and ends when it is declared dead.
        package var holderTimeout = TimeAmount.seconds(11)
        /// How long to wait for markers. It is generous, so that a dead node is declared dead first: without a marker,
        /// earlier messages are lost.
        package var markerTimeout = TimeAmount.seconds(5)
        /// How long the destination waits for the next part of a session. The source may be waiting for markers
        /// meanwhile.
        package var partTimeout = TimeAmount.seconds(10)
        /// How long the source waits for the next step of a migration before it takes the session back.
        package var sourceTimeout = TimeAmount.seconds(15)
        /// How long the source waits for the confirmation of a session that it has sent. A destination whose disk fails
        /// must have stopped by then, so that the client resumes the session in its replica instead of this older copy.
        package var confirmationTimeout: TimeAmount = .seconds(20)
        /// Whether the source takes a sent session back after `confirmationTimeout` even though the destination is
        /// linked. The destination may be waiting for a replica node.
        package var takesBack = true
        /// How long a session rejects a lagging peer's messages once that peer is linked again. Afterwards it accepts
        /// them even without a marker.
        package var laggingPeerTimeout = TimeAmount.seconds(10)
        /// How long a lagging peer's messages that follow its marker wait for the earlier messages, which the source
        /// forwards.
        package var holdTimeout = TimeAmount.seconds(2)
        /// How long a migration waits for the promoted replica of a failed node that may have the session.
        package var promotedReplicaTimeout = TimeAmount.seconds(5)
        /// How long a stopping node waits for a peer to claim the next of the sessions offered to it.
        package var offerTimeout = TimeAmount.seconds(3)
        package var paging: PagingSettings = PagingSettings()

        package init() {}
    }

    /// Why a client's connection is refused.
    package enum Refusal: Hashable, Sendable {
        /// The client has connected to another node at the same time.
        case superseded
        case notAuthorized
        /// The client's session is on a node that does not hand it over.
        case unavailable
        /// The node with the client's session has declared this node dead in the meantime, so the claim must be
        /// repeated.
        case interrupted
    }

    /// What this node's broker found when it looked for a session that another node claims.
    package enum Fenced: Hashable, Sendable {
        case none
        /// The client has connected here as well, and this node is claiming the session or is about to.
        case claiming
        case notAuthorized
        /// - Parameter earlier: the number of the migration that brought the session here, if that still has lagging
        ///   peers.
        case held(epoch: UInt64, subscriptions: ByteBuffer, earlier: UInt64? = nil)
    }

    package enum Action: Hashable, Sendable {
        case send(MigrationMessage, to: String)
        /// Make this node's next epochs higher than a peer's.
        case observe(epoch: UInt64)
        case paging(PageAction)
        // At the source.
        /// Find the session and close its connection; `onFenced` follows.
        case fence(ClaimKey, MigrationMessage.Claim)
        /// Call `onRetry` shortly.
        case retry(MigrationMessage.Claim, from: String)
        case markerForDeparting(ClaimKey, origin: String)
        /// Encode the session when it has all messages from before the markers; `onCaptured` follows.
        case capture(ClaimKey)
        /// Remove the session, which the destination now has. If its routes are kept, `takeResidual` and `forget`
        /// follow.
        case leave(ClaimKey, keepsRoutes: Bool)
        /// Encode the messages that a lagging peer sent before its marker; `onResidualTaken` follows.
        case takeResidual(ClaimKey, node: NodeID)
        /// Encode a lagging peer's messages before the destination has confirmed the session. Unlike with
        /// `takeResidual`, the broker keeps a copy; `onEarlyResidualTaken` follows.
        case takeEarlyResidual(ClaimKey, node: NodeID)
        /// Replaces `takeResidual` once the destination has stopped or failed; `onResidualRedirected` follows.
        case redirectResidual(ClaimKey, node: NodeID)
        case forget(ClaimKey)
        case takeBack(ClaimKey)
        // At any node.
        /// Call `onQuiesced` when this node's publishers see the destination's routes and all their earlier messages
        /// have reached the links. Change `tableSequence` of the destination's table contains the routes.
        case quiesce(ClaimKey, source: String, tableSequence: UInt64)
        // At the destination.
        /// Add routes for the session's subscriptions; `onInstalled` follows.
        case install(UInt64, source: String, ByteBuffer)
        case markerForArriving(UInt64, source: String, origin: String)
        /// Add a part of the session state; `onComplete` follows the last part.
        case absorb(UInt64, source: String, ByteBuffer, isLast: Bool)
        case abandon(UInt64, source: String)
        /// Make the session reject messages from these nodes until `acceptFrom`. This action precedes `finish`.
        case rejectFrom(UInt64, source: String, Set<String>)
        /// Add the messages of a lagging peer that the source has forwarded.
        case addResidual(UInt64, source: String, clientID: String, ByteBuffer, isLast: Bool)
        case acceptFrom(UInt64, node: String)
        /// The source will forward nothing more.
        case endMigration(UInt64, source: String)
        /// Pause a node's messages from here on. `release` resumes them once the messages that were added earlier are
        /// in their session.
        case hold(String)
        case release(String)
        /// List this node's sessions to the peer, in `owned` messages.
        case listSessions(String)
        /// Compare a peer's session with the client's session on this node, if there is one. Call `onMerge` if the
        /// local session is newer, and announce it to the peer if it is older.
        case compare(HeldSession, peer: String)
        /// Create an empty session to receive the session that the peer offers, and call `onMerge`. Do nothing if the
        /// client already has a session here.
        case adopt(OfferedSession, peer: String)
        /// In a promoted replica, delete a session that had already migrated away from the primary.
        case discard(OfferedSession)
        /// No further offered session will be claimed.
        case offersOver
        /// Log that clients are waiting for an unresponsive node that may have their sessions, or have stopped waiting.
        case noteUnresponsive(of: String, isOver: Bool)
        /// Accept or refuse the client; `onStored` follows when the sessions that have arrived are stored.
        case finish(UInt64, sources: [String], Refusal?)
    }

    package struct Claim: Sendable {
        var message: MigrationMessage.Claim
        /// The client has no session here yet.
        package var isNew: Bool
        /// Nodes that have not responded.
        package var awaited: Set<String>
        /// Until this deadline the claim waits for all of `awaited`, and afterwards only for `holders`.
        var deadline: NIODeadline
        var isOverdue = false
        /// The nodes that may have the session, and until when the claim waits for each.
        var holders: [String: NIODeadline] = [:]
        /// The source offered the session, so no other node was asked. The others must be told where the session is.
        var isOffered = false
        /// Nodes that were asked, and those that have responded.
        var queried: Set<String> = []
        var responded: Set<NodeID> = []
        /// The primaries whose replicas contain the session, and until when the claim waits for each to respond or to
        /// be replaced by its promoted replica.
        var replicas: [NodeID: NIODeadline] = [:]
        /// The session may have migrated to a node that had already responded.
        var isOvertaken = false
        var incoming: [String: IncomingMigration] = [:]
        var paging: PagedClaim = PagedClaim()
        var refusal: Refusal?
        /// Other nodes' claims with a higher epoch, which are processed when this claim ends.
        var held: [(from: String, claim: MigrationMessage.Claim)] = []

        var number: UInt64 { self.message.number }

        /// Whether a deferred claim of the same user may have stopped waiting for this node, so that the client's later
        /// connection has been accepted. If this connection were accepted after it, its will would count as the latest.
        func mayBeSuperseded(at now: NIODeadline) -> Bool {
            now >= self.deadline
                && self.held.contains { !$0.claim.isTransfer && $0.claim.userName == self.message.userName }
        }
    }

    let name: String
    package let settings: Settings
    var peers: MigrationPeers
    package internal(set) var directory = ClientLocationTable()
    package internal(set) var claims = ClaimTable()
    package internal(set) var late = LateClaims()
    private(set) var lastNumber: UInt64
    /// The value of `lastNumber` at the latest census.
    var lastCensus: UInt64
    package internal(set) var outgoing = OutgoingMigrationTable()
    var outcomes = ClaimOutcomes()
    var laggingPeerTracker = LaggingPeerTracker()
    var residualRoutes = ResidualRouteTable()
    /// The names of the promoted replicas, by primary.
    var promotedReplicas: [NodeID: String] = [:]
    var recentMigrations = RecentMigrations()
    /// Whether the source of a migration stores the backlogs of lagging peers in residual queues. This requires
    /// replication, whose message identities let a replica of such a queue be merged without duplicates.
    package var keepsResidualQueues: Bool = false
    /// The sessions that this node is offering to its peers; nil unless it is stopping.
    var offers: Offers?
    /// An entry lasts until the client's next claim.
    var handedOff: HandedOffSessions = HandedOffSessions()
    /// When a peer last took a session while this node was offering its sessions.
    package internal(set) var lastOfferTakenAt: NIODeadline?
    var puller: PagePuller
    /// When paged transfers are next checked and reported; nil if there are none.
    var pagingTimer: NIODeadline?

    /// - Parameter epoch: this node's boot epoch. Claim numbers begin with it, so that they differ from those before a
    ///   restart.
    package init(name: String, epoch: UInt64, settings: Settings = Settings()) {
        self.name = name
        self.settings = settings
        self.peers = MigrationPeers(gracePeriod: settings.responseTimeout)
        self.puller = PagePuller(settings.paging)
        self.lastNumber = epoch << 16
        self.lastCensus = epoch << 16
    }

    /// The number of migrations to and from this node.
    package var migratingCount: Int { self.claims.count + self.outgoing.count }

    /// Whether so many sessions are migrating that they should share writes and timers.
    package var isBusy: Bool { self.migratingCount >= 16 }

    /// The number of finished migrations for which lagging peers may still have messages.
    package var laggingCount: Int { self.laggingPeerTracker.count + self.residualRoutes.count }

    // MARK: Messages

    package mutating func onMessage(
        _ message: MigrationMessage,
        from peer: String,
        now: NIODeadline
    ) -> [Action] {
        switch message {
        case .claim(let claim):
            self.outcomes.onClaimRepeated(ClaimKey(destination: peer, number: claim.number))
            self.directory.note(claim.clientID, at: peer, epoch: claim.epoch)
            self.offers?.onClaim(of: claim.clientID, from: peer, until: now + self.settings.offerTimeout)
            let actions: [Action] = [.observe(epoch: claim.epoch)] + self.onClaim(claim, from: peer, now: now)
            return actions + self.reportProgressIfDelayed(claim.clientID, now: now)
        case .noSessions(let numbers):
            return self.onNoSessions(numbers, from: peer, now: now)
        case .paging(let number, let content):
            return self.onPageMessage(content, number, from: peer, now: now)
        case .response(let number, let decision, let epoch):
            return [.observe(epoch: epoch)] + self.onResponse(number, decision, epoch: epoch, from: peer, now: now)
        case .subscriptions(let number, let epoch, let isLast, let laggingPeers, let part):
            let part = Part(bytes: part, isLast: isLast, laggingPeers: Set(laggingPeers))
            return [.observe(epoch: epoch)] + self.onSubscriptions(number, epoch: epoch, part, from: peer, now: now)
        case .markerRequest(let number, let source, let tableSequence):
            let key = ClaimKey(destination: peer, number: number)
            let deadline: NIODeadline = now + self.settings.markerTimeout
            if source == self.name { self.outgoing[key]?.onMarkersRequested(until: deadline) }
            return [.quiesce(key, source: source, tableSequence: tableSequence)]
        case .marker(let key, let source):
            return self.onMarker(key, source: source, origin: peer, now: now)
        case .state(let number, let isLast, let laggingPeers, let part):
            guard self.claims[number]?.incoming[peer]?.transfer != nil else { return [] }
            guard self.claims[number]?.paging.excluded.contains(peer) == false else { return [] }
            self.claims[number]?.incoming[peer]?.addLaggingPeers(laggingPeers)
            self.claims[number]?.incoming[peer]?.deadline = now + self.settings.partTimeout
            return [.absorb(number, source: peer, part, isLast: isLast)]
        case .taken(let number, let laggingPeers):
            return self.onTaken(ClaimKey(destination: peer, number: number), laggingPeers, now: now)
        case .ready(let number, let node):
            return self.onReady(MigrationKey(number: number, source: peer), node)
        case .residual(let number, let node, let isMarked, let isLast, let part):
            let residual = Residual(bytes: part, isLast: isLast, isMarked: isMarked)
            return self.onResidual(MigrationKey(number: number, source: peer), node, residual, now: now)
        case .cancelled(let number):
            return self.cancel(ClaimKey(destination: peer, number: number), now: now)
        case .owned(let sessions):
            return self.onOwned(sessions, from: peer, now: now)
        case .offer(let sessions):
            return sessions.map { .adopt($0, peer: peer) }
        case .replica(let number, let primary):
            // A promoted replica holds no replicas, so this message means that it has handed the session to `primary`,
            // which may already have responded.
            if self.promotedReplicas.values.contains(peer) { self.claims[number]?.isOvertaken = true }
            return self.onReplica(number, of: primary, now: now)
        case .handedOff(let number, let holder):
            // The holder may have responded before it took the session.
            self.claims[number]?.isOvertaken = true
            return self.onReplica(number, of: holder, now: now)
        case .migrated(let sessions):
            // A session that is already migrating to another node will be merged with the sender's.
            return sessions.filter { !self.outgoing.contains(client: $0.clientID) }.map { .discard($0) }
        case .bypass:
            return []
        case .census(let census):
            self.directory.prune(peer, by: census)
            return []
        case .flush(let number):
            return [.send(.flushed(number), to: peer)]
        case .flushed, .residualStored:
            return []
        case .barrier(let number):
            self.onBarrier(number, from: peer)
            return []
        case .promotedReplica, .promotionEnded, .replicatedElsewhere, .failoverRecords, .replicaNodes, .noReplica,
            .barrierPassed, .heldReplicas,
            .absences, .claims, .ended:
            // `MigrationShell` has already handled these.
            return []
        }
    }

    /// Inserts this node's marker into its streams to the source and the destination. The destination queues the
    /// messages that are published here from now on.
    package mutating func onQuiesced(_ key: ClaimKey, source: String, now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for peer in [source, key.destination] where peer != self.name {
            actions.append(.send(.marker(key, source: source), to: peer))
        }
        // Apply the marker here at once: a departing session must not queue the messages that follow.
        return actions + self.onMarker(key, source: source, origin: self.name, now: now)
    }

    private mutating func onMarker(
        _ key: ClaimKey,
        source: String,
        origin: String,
        now: NIODeadline
    ) -> [Action] {
        var actions: [Action] = []
        let node: NodeID? = self.id(of: origin)
        if source == self.name, self.outgoing[key]?.session != nil {
            actions.append(.markerForDeparting(key, origin: origin))
            self.outgoing[key]?.onMarker(from: origin, node: node)
            actions += self.captureIfMarked(key) + self.takeEarlyResiduals(key)
        } else if source == self.name, self.residualRoutes[key] != nil {
            actions += self.onResidualRouteMarker(key, origin)
        }
        guard key.destination == self.name else { return actions }
        if let orphan = self.residualRoutes.orphans[key.number] { return self.onResidualRouteMarker(orphan, origin) }
        let migration = MigrationKey(number: key.number, source: source)
        if let node { actions += self.acceptIfMerging(migration, node, now: now) }
        if self.claims[key.number]?.incoming[source] != nil {
            actions.append(.markerForArriving(key.number, source: source, origin: origin))
            self.claims[key.number]?.incoming[source]?.onMarker(from: origin, node: node)
            self.awaitEarlyResiduals(key.number, source, now: now)
            actions += self.finishIfDone(key.number, now: now)
        } else {
            actions += self.onLaggingPeerMarker(migration, origin, now: now)
        }
        return actions
    }

    mutating func nextNumber() -> UInt64 {
        self.lastNumber += 1
        return self.lastNumber
    }

    // MARK: Time

    /// When to call `onTime`; nil if there is no deadline.
    package var nextDeadline: NIODeadline? {
        var first: NIODeadline?
        func note(_ deadline: NIODeadline) { first = min(first ?? deadline, deadline) }
        for claim in self.claims.values { claim.nextDeadline.map(note) }
        for outgoing in self.outgoing.values {
            note(outgoing.deadline)
            if let deadline = outgoing.markerWait?.deadline { note(deadline) }
        }
        self.laggingPeerTracker.nextDeadline.map(note)
        self.residualRoutes.nextDeadline.map(note)
        self.offers?.nextDeadline.map(note)
        self.pagingTimer.map(note)
        return first
    }

    package mutating func onTime(_ now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for key in self.outgoing.sortedKeys {
            guard let outgoing = self.outgoing[key] else { continue }
            if let deadline = outgoing.markerWait?.deadline, deadline <= now {
                self.outgoing[key]?.stopAwaitingMarkers()
                // After a long stall, the migration's overall deadline has passed too. Extend it, so that the session
                // can still be encoded.
                if outgoing.deadline <= now { self.outgoing[key]?.deadline = now + self.settings.sourceTimeout }
                actions += self.captureIfMarked(key)
            } else if outgoing.deadline <= now {
                self.outgoing[key]?.deadline = now + self.settings.sourceTimeout
                // Take the session back from a destination that was declared dead, even if it is linked again. After a
                // restart, it will never confirm a migration of its previous process.
                let mayTakeBack = self.settings.takesBack || !outgoing.isSent || outgoing.awaitsPromotedReplica
                if mayTakeBack || !self.peers.linked.contains(key.destination) { actions += self.cancel(key, now: now) }
            }
        }
        // Process only the claims that are due, because many clients may be waiting for one node.
        let due: [UInt64] = self.claims.sortedNumbers { $0.nextDeadline.map { $0 <= now } == true }
        for number in due { actions += self.onTime(number, now) }
        actions += self.onPagingTime(now)
        return actions + self.onLaggingPeerTime(now) + self.onOrphanTime(now) + self.onOfferTime(now)
    }
}

extension ClaimKey {
    /// The highest boot epoch that can have made the claim. A process's claim numbers begin with its epoch.
    var bootEpochMax: UInt64 { self.number >> 16 }

    /// An arbitrary but fixed order, so that the same inputs give the same outputs.
    static func order(_ left: ClaimKey, _ right: ClaimKey) -> Bool {
        (left.destination, left.number) < (right.destination, right.number)
    }
}
