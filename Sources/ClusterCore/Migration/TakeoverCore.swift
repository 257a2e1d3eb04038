package import DunlinClusterTypes
package import NIOCore

/// Decides which node has a client's session, and brings it there.
///
/// No node decides for the others. The node to which a client connects *claims* the client's session from all nodes it
/// is linked to, and connects the client when all have answered. A silent node is waited for only briefly, unless it
/// may have the session (see `OwnerDirectory`): then until it answers or is declared dead.
///
/// The node that has the session is its *old owner*, the one that claims it the *new owner*. The old owner ends the old
/// connection and says what the session is subscribed to; the new owner subscribes to the same. From then on both get
/// the same messages. Every node puts a *marker* at the same place into what it sends to both: the old owner takes what
/// comes before the marker, the new owner what follows it.
///
/// When the old owner has all markers, it sends the session. It keeps a copy, and collects messages for it, until the
/// new owner has stored the session. If the new owner dies before that, the session goes on at the old owner.
///
/// Two claims may cross. The one with the higher epoch wins, at the same epoch that of the higher node name, and the
/// other connection is refused. A session that has settled yields to every claim, as it does between two connections to
/// one node.
///
/// A value without IO or clock. Each input returns the actions to carry out, in order.
package struct TakeoverCore: Sendable {
    package struct Settings: Hashable, Sendable {
        /// How long a new owner waits for a node that does not answer, unless that node may have the session.
        package var answerTimeout = TimeAmount.seconds(1)
        /// The interval between calls of `onSilenceCheck`.
        package var silenceCheckInterval: TimeAmount = .milliseconds(30)
        /// How long a new owner waits for a silent node that may have the session. It counts from when the node fell
        /// silent, and ends when the node is declared dead.
        package var ownerTimeout = TimeAmount.seconds(11)
        /// How long to wait for markers. Generous: without the marker, earlier messages are lost. Dead nodes are
        /// declared so before.
        package var markerTimeout = TimeAmount.seconds(5)
        /// How long a new owner waits for the next part of a session. The old owner may be waiting for markers
        /// meanwhile.
        package var partTimeout = TimeAmount.seconds(10)
        /// How long the source waits for the next step of a migration before it takes the session back.
        package var giveTimeout = TimeAmount.seconds(15)
        /// The same for the confirmation of a session that it has sent. A destination whose disk fails must have stepped
        /// aside by then, so that the client resumes its replica instead of this older copy.
        package var confirmationTimeout: TimeAmount = .seconds(20)
        /// Whether it then takes the session back from a node that is linked. That one may be waiting for a backup.
        package var takesBack = true
        /// How long a session refuses a straggler's messages once the straggler is linked again. After that it takes
        /// them, marker or not.
        package var stragglerTimeout = TimeAmount.seconds(10)
        /// How long a straggler's messages wait behind its marker for the earlier ones, which the old owner passes on.
        package var holdTimeout = TimeAmount.seconds(2)
        /// How long a new owner waits for the stand-in of a dead node that had the session.
        package var standInTimeout = TimeAmount.seconds(5)
        /// How long a node that is about to end waits for a peer to claim the next of the sessions it was offered.
        package var offerTimeout = TimeAmount.seconds(3)
        package var paging: PagingSettings = PagingSettings()

        package init() {}
    }

    /// Why a client is not connected.
    package enum Refusal: Hashable, Sendable {
        /// The client has connected to another node at the same time.
        case superseded
        case notAuthorized
        /// Its session is at a node that does not hand it over.
        case unavailable
        /// Its session is at a node that took this one for dead meanwhile: claim it again.
        case interrupted
    }

    /// What the broker of this node knows of a session that another node claims.
    package enum Fenced: Hashable, Sendable {
        case none
        /// The client has connected here as well, and this node claims the session or is about to.
        case claiming
        case notAuthorized
        /// - Parameter earlier: the number of the move that brought it here, if stragglers may still have messages from
        ///   before it.
        case held(epoch: UInt64, subscriptions: ByteBuffer, earlier: UInt64? = nil)
    }

    package enum Action: Hashable, Sendable {
        case send(TakeoverMessage, to: String)
        /// Have this node's next epochs be above a peer's.
        case observe(epoch: UInt64)
        case paging(PageAction)
        // At the old owner.
        /// Find the session and end its connection; `onFenced` follows.
        case fence(ClaimKey, TakeoverMessage.Claim)
        /// Call `onRetry` shortly.
        case retry(TakeoverMessage.Claim, from: String)
        case markerForDeparting(ClaimKey, origin: String)
        /// Encode the session when it has all messages from before the markers; `onCaptured` follows.
        case capture(ClaimKey)
        /// The new owner has it. If its routes stay, `takeRest` and `forget` follow.
        case leave(ClaimKey, keepsRoutes: Bool)
        /// Hand out what a straggler has sent before its marker; `onRestTaken` follows.
        case takeRest(ClaimKey, node: NodeID)
        /// The same before the new owner has the session, so the broker keeps a copy; `onEarlyRestTaken` follows.
        case takeEarlyRest(ClaimKey, node: NodeID)
        /// Replaces `takeRest` once the destination has stopped or failed; `onRestRedirected` follows.
        case redirectRest(ClaimKey, node: NodeID)
        case forget(ClaimKey)
        case takeBack(ClaimKey)
        // At any node.
        /// Call `onQuiesced` when this node's publishers see the new owner's routes, and all that they published before
        /// has come to the links. The routes are there with change `tableSequence` of the new owner's table.
        case quiesce(ClaimKey, oldOwner: String, tableSequence: UInt64)
        // At the new owner.
        /// Subscribe to what the session is subscribed to at its old owner; `onInstalled` follows.
        case install(UInt64, oldOwner: String, ByteBuffer)
        case markerForArriving(UInt64, oldOwner: String, origin: String)
        /// A part of the session; `onWhole` follows the last.
        case absorb(UInt64, oldOwner: String, ByteBuffer, isLast: Bool)
        case abandon(UInt64, oldOwner: String)
        /// Before `finish`: the session takes no message of these nodes until `takeFrom`.
        case leaveOut(UInt64, oldOwner: String, Set<String>)
        /// Add messages that the old owner passes on for a straggler.
        case addRest(UInt64, oldOwner: String, clientID: String, ByteBuffer, isLast: Bool)
        case takeFrom(UInt64, node: String)
        /// Nothing more comes from the old owner.
        case endMove(UInt64, oldOwner: String)
        /// Have a node's messages wait from here on. `release` lets them go on once the messages added before are in
        /// their session.
        case hold(String)
        case release(String)
        /// Tell the peer which sessions are here, by `owned` messages.
        case tell(String)
        /// Two nodes have a session of one client. If the one here is newer, call `onUnion`; if it is older, tell the
        /// peer of it.
        case compare(HeldSession, peer: String)
        /// Make an empty session for one that the peer gives away, and call `onUnion`, unless the client has a session
        /// here.
        case adopt(OfferedSession, peer: String)
        /// End a session of this stand-in's owner: it had left that one.
        case discard(OfferedSession)
        /// No offered session will be claimed any more.
        case offersOver
        /// Log that clients wait for a silent node that may have their sessions, or have stopped waiting.
        case noteSilence(of: String, isOver: Bool)
        /// Connect the client or refuse it; `onStored` follows when what has arrived is stored.
        case finish(UInt64, oldOwners: [String], Refusal?)
    }

    package struct Claim: Sendable {
        var message: TakeoverMessage.Claim
        /// The client has no session here yet.
        package var isNew: Bool
        /// Nodes that have not answered.
        package var awaited: Set<String>
        /// Until then the claim waits for all of them, afterwards only for `owners`.
        var deadline: NIODeadline
        var isOverdue = false
        var requiresAllAnswers: Bool = false
        /// Silent nodes that may have the session, and until when the claim waits for each.
        var owners: [String: NIODeadline] = [:]
        /// The old owner offered the session, so only that node was asked. The others must be told where the session
        /// is.
        var isOffered = false
        /// Nodes that were asked, and those that have answered.
        var asked: Set<String> = []
        var answered: Set<NodeID> = []
        /// Nodes whose copies have the session, and until when the claim waits for a stand-in once they are dead.
        var copies: [NodeID: NIODeadline] = [:]
        /// The session may have moved to a node that had answered already.
        var isOvertaken = false
        var arrivals: [String: Arrival] = [:]
        var paging: PagedClaim = PagedClaim()
        var refusal: Refusal?
        /// Other nodes' claims with a higher epoch. They have their turn when this one is over.
        var held: [(from: String, claim: TakeoverMessage.Claim)] = []

        var number: UInt64 { self.message.number }
    }

    let name: String
    package let settings: Settings
    var peers: MigrationPeers
    package internal(set) var directory = OwnerDirectory()
    package var bypass: BypassCore
    package internal(set) var claims = ClaimTable()
    package internal(set) var late = LateClaims()
    private(set) var lastNumber: UInt64
    /// The value of `lastNumber` at the latest census.
    var lastCensus: UInt64
    package internal(set) var departures = DepartureTable()
    var endings = ClaimEndings()
    var stragglings = StragglerTracker()
    var leftovers = LeftoverTable()
    /// Stand-ins of dead nodes, by whom they stand in for.
    var standIns: [NodeID: String] = [:]
    var moves = RecentMoves()
    /// Old owners store the backlogs of stragglers, and their replicas can be merged without duplicates.
    package var keepsRemnants: Bool = false
    /// Sessions that this node gives away; nil unless it is about to end.
    var offers: Offers?
    /// Who has taken them, by client, until the client's next claim.
    var givenAway: [String: NodeID] = [:]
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
        self.peers = MigrationPeers(gracePeriod: settings.answerTimeout)
        self.puller = PagePuller(settings.paging)
        self.lastNumber = epoch << 16
        self.lastCensus = epoch << 16
        self.bypass = BypassCore(epoch: epoch)
    }

    /// Sessions that are on their way to this node or from it.
    package var movingCount: Int { self.claims.count + self.departures.count }

    /// Whether so many sessions are on their way that they should share writes and timers.
    package var isBusy: Bool { self.movingCount >= 16 }

    /// Sessions that have moved while stragglers may still have messages for them.
    package var stragglingCount: Int { self.stragglings.count + self.leftovers.count }

    // MARK: Messages

    package mutating func onMessage(
        _ message: TakeoverMessage,
        from peer: String,
        now: NIODeadline
    ) -> [Action] {
        switch message {
        case .claim(let claim):
            self.endings.onAskedAgain(ClaimKey(newOwner: peer, number: claim.number))
            self.directory.note(claim.clientID, at: peer, epoch: claim.epoch)
            self.offers?.onClaim(of: claim.clientID, from: peer, until: now + self.settings.offerTimeout)
            let actions: [Action] = [.observe(epoch: claim.epoch)] + self.onClaim(claim, from: peer, now: now)
            return actions + self.reportProgressIfDelayed(claim.clientID, now: now)
        case .noSessions(let numbers):
            return self.onNoSessions(numbers, from: peer, now: now)
        case .paging(let number, let content):
            return self.onPageMessage(content, number, from: peer, now: now)
        case .answer(let number, let verdict, let epoch):
            return [.observe(epoch: epoch)] + self.onAnswer(number, verdict, epoch: epoch, from: peer, now: now)
        case .subscriptions(let number, let epoch, let isLast, let stragglers, let part):
            let part = Part(bytes: part, isLast: isLast, stragglers: Set(stragglers))
            return [.observe(epoch: epoch)] + self.onSubscriptions(number, epoch: epoch, part, from: peer, now: now)
        case .cut(let number, let oldOwner, let tableSequence):
            let key = ClaimKey(newOwner: peer, number: number)
            let deadline: NIODeadline = now + self.settings.markerTimeout
            if oldOwner == self.name { self.departures[key]?.onMarkersRequested(until: deadline) }
            return [.quiesce(key, oldOwner: oldOwner, tableSequence: tableSequence)]
        case .marker(let key, let oldOwner):
            return self.onMarker(key, oldOwner: oldOwner, origin: peer, now: now)
        case .state(let number, let isLast, let stragglers, let part):
            guard self.claims[number]?.arrivals[peer]?.transfer != nil else { return [] }
            guard self.claims[number]?.paging.excluded.contains(peer) == false else { return [] }
            self.claims[number]?.arrivals[peer]?.addStragglers(stragglers)
            self.claims[number]?.arrivals[peer]?.deadline = now + self.settings.partTimeout
            return [.absorb(number, oldOwner: peer, part, isLast: isLast)]
        case .taken(let number, let stragglers):
            return self.onTaken(ClaimKey(newOwner: peer, number: number), stragglers, now: now)
        case .ready(let number, let node):
            return self.onReady(MoveKey(number: number, oldOwner: peer), node)
        case .rest(let number, let node, let isMarked, let isLast, let part):
            let rest = Rest(bytes: part, isLast: isLast, isMarked: isMarked)
            return self.onRest(MoveKey(number: number, oldOwner: peer), node, rest, now: now)
        case .cancelled(let number):
            return self.cancel(ClaimKey(newOwner: peer, number: number), now: now)
        case .owned(let sessions):
            return self.onOwned(sessions, from: peer, now: now)
        case .offer(let sessions):
            return sessions.map { .adopt($0, peer: peer) }
        case .copy(let number, let owner):
            // A stand-in keeps no copies: it has given the session to that node, which may have answered before.
            if self.standIns.values.contains(peer) { self.claims[number]?.isOvertaken = true }
            return self.onCopy(number, of: owner, now: now)
        case .givenAway(let number, let owner):
            // That node may have answered before it took the session.
            self.claims[number]?.isOvertaken = true
            return self.onCopy(number, of: owner, now: now)
        case .moved(let sessions):
            // One that is on its way to another node will be united with the sender's.
            return sessions.filter { !self.departures.contains(client: $0.clientID) }.map { .discard($0) }
        case .bypass(let content):
            return self.onBypassMessage(content, from: peer, now: now)
        case .census(let census):
            self.directory.prune(peer, by: census)
            return []
        case .flush(let number):
            return [.send(.flushed(number), to: peer)]
        case .flushed, .restStored:
            return []
        case .barrier(let number):
            self.onBarrier(number, from: peer)
            return []
        case .standIn, .standInOver, .copiedElsewhere, .successors, .backups, .noCopy, .barrierPassed, .heldReplicas,
            .absences, .claims, .ended:
            // `TakeoverShell` has passed it on.
            return []
        }
    }

    /// Puts this node's marker into what it sends to both owners. The new owner takes what this node publishes from now
    /// on.
    package mutating func onQuiesced(_ key: ClaimKey, oldOwner: String, now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for peer in [oldOwner, key.newOwner] where peer != self.name {
            actions.append(.send(.marker(key, oldOwner: oldOwner), to: peer))
        }
        // Before anything else happens: a session here must not take the messages that follow.
        return actions + self.onMarker(key, oldOwner: oldOwner, origin: self.name, now: now)
    }

    private mutating func onMarker(
        _ key: ClaimKey,
        oldOwner: String,
        origin: String,
        now: NIODeadline
    ) -> [Action] {
        var actions: [Action] = []
        let node: NodeID? = self.id(of: origin)
        if oldOwner == self.name, self.departures[key]?.session != nil {
            actions.append(.markerForDeparting(key, origin: origin))
            self.departures[key]?.onMarker(from: origin, node: node)
            actions += self.captureIfMarked(key) + self.takeEarlyRests(key)
        } else if oldOwner == self.name, self.leftovers[key] != nil {
            actions += self.onLeftoverMarker(key, origin)
        }
        guard key.newOwner == self.name else { return actions }
        if let orphan = self.leftovers.orphans[key.number] { return self.onLeftoverMarker(orphan, origin) }
        if self.claims[key.number]?.arrivals[oldOwner] != nil {
            actions.append(.markerForArriving(key.number, oldOwner: oldOwner, origin: origin))
            self.claims[key.number]?.arrivals[oldOwner]?.onMarker(from: origin, node: node)
            self.awaitEarlyRests(key.number, oldOwner, now: now)
            actions += self.finishIfDone(key.number, now: now)
        } else {
            actions += self.onStragglerMarker(MoveKey(number: key.number, oldOwner: oldOwner), origin, now: now)
        }
        return actions
    }

    mutating func nextNumber() -> UInt64 {
        self.lastNumber += 1
        return self.lastNumber
    }

    // MARK: Time

    /// When to call `onTime`; nil if nothing is waited for.
    package var nextDeadline: NIODeadline? {
        var first: NIODeadline?
        func note(_ deadline: NIODeadline) { first = min(first ?? deadline, deadline) }
        for claim in self.claims.values { claim.nextDeadline.map(note) }
        for departure in self.departures.values {
            note(departure.deadline)
            if let deadline = departure.markerWait?.deadline { note(deadline) }
        }
        self.stragglings.nextDeadline.map(note)
        self.leftovers.nextDeadline.map(note)
        self.offers?.nextDeadline.map(note)
        self.pagingTimer.map(note)
        return first
    }

    package mutating func onTime(_ now: NIODeadline) -> [Action] {
        var actions: [Action] = []
        for key in self.departures.sortedKeys {
            guard let departure = self.departures[key] else { continue }
            if let deadline = departure.markerWait?.deadline, deadline <= now {
                self.departures[key]?.stopAwaitingMarkers()
                // After a long stall both deadlines have passed, and the capture needs time to finish.
                if departure.deadline <= now { self.departures[key]?.deadline = now + self.settings.giveTimeout }
                actions += self.captureIfMarked(key)
            } else if departure.deadline <= now {
                self.departures[key]?.deadline = now + self.settings.giveTimeout
                // A node that was restarted meanwhile is linked, but will never answer for its last process.
                let mayTakeBack = self.settings.takesBack || !departure.isSent || departure.awaitsStandIn
                if mayTakeBack || !self.peers.linked.contains(key.newOwner) { actions += self.cancel(key, now: now) }
            }
        }
        // Only claims that are due: many clients may wait for one node.
        let due: [UInt64] = self.claims.sortedNumbers { $0.nextDeadline.map { $0 <= now } == true }
        for number in due { actions += self.onTime(number, now) }
        actions += self.onPagingTime(now)
        return actions + self.onStragglerTime(now) + self.onOrphanTime(now) + self.onOfferTime(now)
    }
}

extension ClaimKey {
    /// No process with a higher boot epoch can have made the claim, as its numbers begin with that epoch.
    var bootEpochMax: UInt64 { self.number >> 16 }

    /// Any fixed order: the same inputs must give the same outputs.
    static func order(_ left: ClaimKey, _ right: ClaimKey) -> Bool {
        (left.newOwner, left.number) < (right.newOwner, right.number)
    }
}
