import DunlinClusterCore
import LocalBroker
import Logging
import NIOCore
import Protocol
import Support

/// Carries out the actions of `MigrationCore`, with the broker and the links.
///
/// Owned by the link loop.
final class MigrationShell: LinkObserver, FailoverObserver {
    private typealias MigrationKey = MigrationCore.MigrationKey

    private static let timerInterval = TimeAmount.milliseconds(100)
    /// A limit that exceeds the size of any backlog for one session.
    private static let residualBytesMax = 256 << 20

    var core: MigrationCore
    let broker: Broker
    let loop: any EventLoop
    let logger: Logger
    let freeDiskBytes: @Sendable () -> Int?
    unowned let hub: LinkHub
    unowned let failover: FailoverCoordinator
    /// The broker retains this observer, or `ClusterHost.onFirstPeer` does until the first peer is attached.
    private unowned let routes: RouteObserver
    private var slots: [String: PeerSlot] = [:]
    /// The last peer that used each slot. A promoted replica inherits its primary's slot.
    private var names: [PeerSlot: String] = [:]
    private lazy var markers = MarkerScheduler(name: self.hub.configuration.name, broker: self.broker) { [weak self] in
        self?.sendMarkers($0)
    }
    var claims: [UInt64: SessionClaim] = [:]
    var queue: ClaimQueue<PendingClaim>
    private(set) lazy var batcher: ClaimBatcher = ClaimBatcher(self)
    private lazy var claimRetries = RetryQueue<[String: MigrationMessage.Claim]>(
        loop: self.loop,
        pause: .milliseconds(2),
        stepsPerRound: 8
    )
    private(set) lazy var mergeRetries = RetryQueue<[String]>(
        loop: self.loop,
        pause: .milliseconds(10),
        stepsPerRound: 32
    )
    var pagingLog: PagingLog
    /// Limits the log lines about merges, because a returning node may have a copy of every session.
    var mergeLines: WindowedRateLimit = WindowedRateLimit(limit: 3, in: .seconds(10))
    private(set) var departing: [ClaimKey: DepartingSession] = [:]
    private var arriving: [MigrationKey: ArrivingSession] = [:]
    /// The parts of the backlogs that sources are forwarding.
    private var residuals: [MigrationKey: ByteBuffer] = [:]
    /// The backlog whose last part is being processed.
    var currentResidual: ReceivedResidual?
    /// The backlogs in sessions that are not stored yet, by claim number.
    var earlyResiduals: [UInt64: [ReceivedResidual]] = [:]
    private(set) lazy var residualQueues: ResidualQueues = ResidualQueues(self)
    /// Numbers the unfinished installations of routes, because a migration can restart under the same key.
    private var installs: [MigrationKey: UInt64] = [:]
    private var lastInstall: UInt64 = 0
    /// Fulfilled when no further offered session will be claimed.
    private var onOffersOver: EventLoopPromise<Void>?
    private var isTimerArmed = false
    /// The claims that arrived before this promoted replica could hand out sessions; nil once it can.
    var heldClaims: [(claim: MigrationMessage, peer: String)]?
    /// The clients that have sessions in the replica. This and `willBarrier` are nil unless this is a promoted replica.
    var replicatedClients: ClientIndex?
    var willBarrier: WillBarrier?
    /// The barrier for the postponed wills of adopted sessions.
    private(set) lazy var adoptedWillBarrier: WillBarrier = WillBarrier(hub: self.hub, failover: self.failover) {
        [broker] in
        broker.releasedWillCount
    }
    private(set) lazy var willFlush: WillFlush = WillFlush(hub: self.hub)
    private(set) lazy var endedSessions: EndedSessionsNotifier = EndedSessionsNotifier(
        hub: self.hub,
        broker: self.broker
    )

    init(
        broker: Broker,
        failover: FailoverCoordinator,
        settings: MigrationCore.Settings,
        routes: RouteObserver,
        freeDiskBytes: @escaping @Sendable () -> Int?
    ) {
        let hub: LinkHub = failover.hub
        self.core = MigrationCore(name: hub.configuration.name, epoch: hub.configuration.epoch, settings: settings)
        self.queue = ClaimQueue(stallMax: settings.holderTimeout)
        self.pagingLog = PagingLog(logger: hub.logger)
        self.broker = broker
        self.loop = broker.linkLoop
        self.hub = hub
        self.failover = failover
        self.logger = hub.logger
        self.routes = routes
        self.freeDiskBytes = freeDiskBytes
        hub.observer = self
        failover.observer = self
    }

    /// Whether no session is migrating to or from this node.
    var isIdle: Bool {
        self.core.migratingCount == 0 && !self.isForwarding && self.claims.isEmpty && self.batcher.isEmpty
            && self.departing.isEmpty && self.arriving.isEmpty && !self.markers.isWaitingForTables && self.queue.isEmpty
    }

    // MARK: Inputs

    func attached(peer: String, slot: PeerSlot) {
        self.slots[peer] = slot
        self.markers.onAttached(peer)
        if let earlier = self.names.updateValue(peer, forKey: slot), earlier != peer {
            for session in self.departing.values { session.forgetMarker(from: slot) }
            for session in self.arriving.values { session.forgetMarker(from: slot) }
        }
    }

    func detached(peer: String) {
        self.slots[peer] = nil
        self.markers.onDetached(peer)
        self.core.awaitNextPromotedReplica(after: peer, if: self.failover.hasSeveralReplicas, now: self.loop.now)
        let hasReplicas: Bool = self.failover.hasReplicas(peer)
        // Promoted replicas stop before the links do.
        let isStopping: Bool = self.hub.isStopping || self.failover.promotions?.isStopping == true
        self.carryOut(
            self.core.onPeerAbsent(peer, hasReplicas: hasReplicas, isStopping: isStopping, now: self.loop.now)
        )
        self.willFlush.onPeerAbsent(peer)
    }

    func memberKnown(_ peer: String, epoch: UInt64) {
        self.carryOut(self.core.onKnown(peer, epoch: epoch, now: self.loop.now))
    }

    func memberLost(_ peer: String) {
        self.carryOut(self.core.onLost(peer, now: self.loop.now))
    }

    func linkChanged(peer: String, isUp: Bool) {
        guard isUp else { return self.core.onLinkDown(peer, now: self.loop.now) }
        guard self.failover.isPromotedReplica(peer) else {
            self.failover.promotions?.onLinkUp(peer)
            return self.carryOut(self.core.onLinkUp(peer, now: self.loop.now))
        }
        // A promoted replica waits for the `failoverRecords` message, so that message must follow the list of the
        // replica's sessions that have migrated here.
        self.carryOut(self.core.onLinkUp(peer, now: self.loop.now))
        if let promotions = self.failover.promotions {
            promotions.onLinkUp(peer)
        } else {
            self.hub.send(control: MigrationMessage.failoverRecords([:]).encode(), to: peer)
        }
    }

    /// The broker has the peer's subscriptions up to this change of the peer's table.
    func tableAdvanced(peer: String, to sequence: UInt64) {
        self.markers.onTable(of: peer, through: sequence, isBusy: self.core.isBusy)
    }

    /// Offers the sessions of offline clients to peers. Succeeds when no more of them will be claimed.
    func handOff(_ sessions: [OfferedSession], to peers: Set<String>) -> EventLoopFuture<Void> {
        let promise = self.loop.makePromise(of: Void.self)
        self.onOffersOver?.succeed()
        self.onOffersOver = promise
        // Clients may have claimed some of the sessions since the list was made.
        let sessions = sessions.filter { self.broker.hasSession(of: $0.clientID) }
        self.carryOut(self.core.offer(sessions, to: peers, now: self.loop.now))
        return promise.futureResult
    }

    // MARK: Actions

    func carryOut(_ actions: [MigrationCore.Action]) {
        self.batcher.flush()
        for action in actions { self.carryOut(action) }
        for action in self.core.passBarriers() { self.carryOut(action) }
        for action in self.core.pullPages(now: self.loop.now) { self.carryOut(action) }
        self.setTimer()
    }

    private func carryOut(_ action: MigrationCore.Action) {
        self.notePagingEnd(action)
        switch action {
        case .send(.replica, let peer) where !self.failover.isLinked(peer): break
        case .send(.handedOff, let peer) where !self.failover.isLinked(peer): break
        case .send(var message, let peer):
            if case .claim(let claim) = message {
                message = .claim(self.withCopyFlags(claim))
            }
            self.logger.trace(
                "sending session control message",
                metadata: ["peer": "\(peer.nodeDisplayName)", "message": "\(message)"]
            )
            self.hub.send(control: message.encode(), to: peer, isLasting: message.isLasting, flushes: !self.core.isBusy)
        case .observe(let epoch):
            self.broker.observeEpoch(epoch)
        case .paging(let step):
            self.perform(step)
        case .fence(let key, let claim):
            self.fence(key, claim)
        case .retry(let claim, let peer):
            self.retry(claim, peer)
        case .markerForDeparting(let key, let origin):
            self.passOnMarker(of: origin) { self.departing[key]?.onMarker(from: $0) }
        case .capture(let key):
            self.departing[key]?.capture { [weak self] image in
                guard let self else { return }
                self.carryOut(self.core.onCaptured(key, image, now: self.loop.now))
            }
        case .leave(let key, let keepsRoutes):
            self.residualQueues.willLeave(key, keepsRoutes: keepsRoutes)
            self.departing[key]?.leave(keepsRoutes: keepsRoutes)
            if !keepsRoutes { self.departing[key] = nil }
        case .takeResidual(let key, let node):
            self.residualQueues.takeResidual(key, of: node) { [weak self] image in
                guard let self else { return }
                self.carryOut(self.core.onResidualTaken(key, node: node, image))
            }
        case .takeEarlyResidual(let key, let node):
            self.residualQueues.takeResidual(key, of: node) { [weak self] image in
                guard let self else { return }
                self.carryOut(self.core.onEarlyResidualTaken(key, node: node, image))
            }
        case .redirectResidual(let key, let node):
            self.redirectResidual(key, of: node)
        case .forget(let key):
            self.departing.removeValue(forKey: key)?.forget()
        case .takeBack(let key):
            self.logger.notice(
                "session migration aborted; the session stays on this node",
                metadata: ["peer": "\(key.destination.nodeDisplayName)"]
            )
            self.departing.removeValue(forKey: key)?.takeBack()
        case .quiesce(let key, let source, let tableSequence):
            self.schedule(MarkerScheduler.Request(key: key, source: source, tableSequence: tableSequence))
        case .install(let number, let source, let subscriptions):
            self.install(MigrationKey(number: number, source: source), subscriptions)
        case .markerForArriving(let number, let source, let origin):
            self.passOnMarker(of: origin) {
                self.arriving[MigrationKey(number: number, source: source)]?.onMarker(from: $0)
            }
        case .absorb(let number, let source, let part, let isLast):
            self.absorb(MigrationKey(number: number, source: source), part, isLast: isLast)
        case .abandon(let number, let source):
            self.installs[MigrationKey(number: number, source: source)] = nil
            self.dropEarlyResiduals(of: number, from: source)
            self.residuals[MigrationKey(number: number, source: source)] = nil
            self.arriving.removeValue(forKey: MigrationKey(number: number, source: source))?.abandon()
        case .rejectFrom(let number, let source, let nodes):
            guard let claim = self.claims[number],
                let session = self.arriving[MigrationKey(number: number, source: source)]
            else { return }
            self.broker.exclude(nodes, of: claim, migration: number, until: session)
        case .addResidual(let number, let source, let clientID, let part, let isLast):
            self.addResidual(MigrationKey(number: number, source: source), clientID, part, isLast: isLast)
        case .acceptFrom(let number, let node):
            self.broker.acceptFrom(node, migration: number)
        case .endMigration(let number, let source):
            // Drop an incomplete backlog, whose source died while sending it.
            self.residuals[MigrationKey(number: number, source: source)] = nil
            self.broker.forgetMigration(number)
        case .hold(let node):
            self.hub.hold(node)
        case .release(let node):
            let bound = NIOLoopBound(self.hub, eventLoop: self.loop)
            self.broker.afterAdded { bound.value.release(node) }
        case .listSessions(let peer):
            self.listSessions(peer)
        case .compare(let session, let peer):
            self.compare(session, peer)
        case .adopt(let session, let peer):
            self.adopt(session, peer)
        case .discard(let session):
            guard self.failover.replacedPrimary != nil else { return }
            self.broker.discardMigrated(clientID: session.clientID, userName: session.userName)
        case .offersOver:
            self.onOffersOver.take()?.succeed()
        case .noteUnresponsive(let peer, let isOver):
            self.noteUnresponsive(of: peer, isOver: isOver)
        case .finish(let number, let sources, let refusal):
            self.finish(number, sources, refusal)
        }
    }

    private func noteUnresponsive(of peer: String, isOver: Bool) {
        if isOver {
            self.logger.warning(
                "peer is still unresponsive; clients whose sessions may be on it start new sessions",
                metadata: ["peer": "\(peer.nodeDisplayName)"]
            )
        } else {
            self.logger.notice(
                "peer is unresponsive; delaying clients whose sessions may be on it",
                metadata: ["peer": "\(peer.nodeDisplayName)"]
            )
        }
    }

    private func fence(_ key: ClaimKey, _ claim: MigrationMessage.Claim) {
        let releasedWills: UInt64 = self.broker.releasedWillCount
        self.broker.fence(
            clientID: claim.clientID,
            userName: claim.userName,
            deletionStamp: claim.deletionStamp,
            discards: claim.discards,
            by: key.destination,
            isTransfer: claim.isTransfer
        ) { [weak self] outcome in
            guard let self else { return }
            let fenced: MigrationCore.Fenced
            switch outcome {
            case .none: fenced = .none
            case .claiming: fenced = .claiming
            case .notAuthorized: fenced = .notAuthorized
            case .held(let session):
                self.departing[key] = session
                fenced = .held(
                    epoch: session.epoch,
                    subscriptions: session.subscriptions,
                    earlier: session.earlierMigration
                )
            }
            self.afterWill(of: claim, from: key.destination, fenced, releasedBefore: releasedWills) { [weak self] in
                self?.respond(to: key, fenced)
            }
        }
    }

    private func retry(_ claim: MigrationMessage.Claim, _ peer: String) {
        // A client is waiting and its claim has a timeout, so there is no backoff.
        self.claimRetries.add([peer: claim], since: self.loop.now) { [weak self] in
            guard let self else { return }
            self.carryOut(self.core.onRetry(claim, from: peer, now: self.loop.now))
        }
    }

    /// Calls `body` with the slot of the marker's sender, or with nil for this node. A peer that is gone has no slot,
    /// and sends nothing more.
    private func passOnMarker(of origin: String, _ body: (PeerSlot?) -> Void) {
        if origin == self.hub.configuration.name {
            body(nil)
        } else if let slot = self.slots[origin] {
            body(slot)
        }
    }

    private func schedule(_ request: MarkerScheduler.Request) {
        let add: () -> Void = { [weak self] in self?.markers.add(request, isBusy: self?.core.isBusy == true) }
        guard let outbox: OutboxCoordinator = self.failover.outbox else { return add() }
        let isForOwnClient: Bool =
            request.key.destination == self.hub.configuration.name
            && self.core.claims.isForConnection(request.key.number)
        outbox.whenMarkerMayFollow(to: request.source, mayBeForMerge: !isForOwnClient, add)
    }

    private func sendMarkers(_ requests: [MarkerScheduler.Request]) {
        let now: NIODeadline = self.loop.now
        for request in requests { self.carryOut(self.core.onQuiesced(request.key, source: request.source, now: now)) }
    }

    private func install(_ migration: MigrationKey, _ subscriptions: ByteBuffer) {
        guard let clientID = self.claims[migration.number]?.clientID else { return }
        let bound = NIOLoopBound(self, eventLoop: self.loop)
        let loop = self.loop
        let routes = self.routes
        self.lastInstall += 1
        let attempt: UInt64 = self.lastInstall
        self.installs[migration] = attempt
        self.arriving[migration] = self.broker.receive(clientID: clientID, subscriptions: subscriptions) {
            loop.execute { routes.whenNoted { bound.value.onInstalled(migration, attempt: attempt) } }
        }
        if self.arriving[migration] == nil {
            self.carryOut(
                self.core.onInstalled(
                    migration.number,
                    source: migration.source,
                    tableSequence: nil,
                    now: self.loop.now
                )
            )
        }
    }

    /// Called on the link loop when an arriving session's routes are in this node's table.
    private func onInstalled(_ migration: MigrationKey, attempt: UInt64) {
        guard self.installs[migration] == attempt else { return }
        self.installs[migration] = nil
        let sequence = self.hub.ownTable.sequence
        self.carryOut(
            self.core.onInstalled(
                migration.number,
                source: migration.source,
                tableSequence: sequence,
                now: self.loop.now
            )
        )
    }

    private func absorb(_ migration: MigrationKey, _ part: ByteBuffer, isLast: Bool) {
        guard let session = self.arriving[migration] else { return }
        let shift = self.hub.expiryShift(from: migration.source)
        let isReadable = session.add(part) && (!isLast || session.complete(shift: shift))
        guard isLast || !isReadable else { return }
        self.carryOut(
            self.core.onComplete(
                migration.number,
                source: migration.source,
                isReadable: isReadable,
                now: self.loop.now
            )
        )
    }

    private func addResidual(_ migration: MigrationKey, _ clientID: String, _ part: ByteBuffer, isLast: Bool) {
        self.residuals[migration, default: ByteBuffer()].writeImmutableBuffer(part)
        let isTooLong = (self.residuals[migration]?.readableBytes ?? 0) > Self.residualBytesMax
        guard isLast || isTooLong, let image = self.residuals.removeValue(forKey: migration), image.readableBytes > 0
        else {
            return
        }
        // The image begins with its message count. The source expects no response to an empty backlog.
        if image.getInteger(at: image.readerIndex, as: UInt32.self) == 0 { self.currentResidual = nil }
        let shift = self.hub.expiryShift(from: migration.source)
        let isAdded =
            self.arriving[migration]?.addResidual(image, shift: shift)
            ?? self.broker.addResidual(
                image,
                migration: migration.number,
                clientID: clientID,
                shift: shift,
                done: self.takeResidualResponder()
            )
        if isAdded, self.arriving[migration] != nil { self.noteEarlyResidual() }
        guard !isAdded else { return }
        self.logger.error(
            "cannot decode the messages of a migrated session",
            metadata: ["peer": "\(migration.source.nodeDisplayName)", "client": "\(clientID.logged)"]
        )
    }

    private func finish(_ number: UInt64, _ sources: [String], _ refusal: MigrationCore.Refusal?) {
        guard let claim = self.claims.removeValue(forKey: number) else { return }
        self.startNext(after: number, hasSession: !sources.isEmpty)
        guard refusal != .interrupted || !sources.isEmpty else { return self.onClaim(claim) }
        if claim.discards, refusal == nil { self.residualQueues.onCleanStart(of: claim.clientID) }
        let arrived = sources.compactMap { self.arriving.removeValue(forKey: MigrationKey(number: number, source: $0)) }
        if let awaited = self.core.late.awaitedPeers(of: number) {
            self.logger.debug(
                "accepting a client without waiting for unresponsive peers",
                metadata: [
                    "client": "\(claim.clientID.logged)",
                    "peers": "\(awaited.sorted().map { $0.nodeDisplayName }.joined(separator: ", "))",
                ]
            )
        }
        for source in sources {
            self.logger.debug(
                "session migrated to this node",
                metadata: ["client": "\(claim.clientID.logged)", "peer": "\(source.nodeDisplayName)"]
            )
        }
        for session in arrived where !session.isComplete {
            self.logger.warning(
                "session resumed without its queued messages; its previous node is unavailable",
                metadata: ["client": "\(claim.clientID.logged)"]
            )
        }
        let bound = NIOLoopBound(self, eventLoop: self.loop)
        let loop = self.loop
        self.broker.finish(claim, arrived: arrived, refusal: refusal.map(ReasonCode.init)) {
            guard !sources.isEmpty else { return }
            loop.execute { bound.value.onStored(number) }
        }
    }

    private func onStored(_ number: UInt64) {
        self.confirmEarlyResiduals(of: number)
        self.carryOut(self.core.onStored(number, now: self.loop.now))
    }

    // MARK: Time

    private func setTimer() {
        // Use a fixed interval while many sessions are migrating. Otherwise some migration would always be due, and the
        // loop would keep examining all of them instead of reading its sockets.
        guard !self.isTimerArmed, let deadline = self.core.isBusy ? .distantFuture : self.core.nextDeadline else {
            return
        }
        self.isTimerArmed = true
        let bound = NIOLoopBound(self, eventLoop: self.loop)
        // Computing the next deadline after each message would be costly while many sessions migrate, so the timer also
        // fires at a fixed interval.
        self.loop.scheduleTask(deadline: min(deadline, self.loop.now + Self.timerInterval)) {
            bound.value.isTimerArmed = false
            bound.value.onTime()
        }
    }
}

@available(*, unavailable)
extension MigrationShell: Sendable {}

extension ReasonCode {
    fileprivate init(_ refusal: MigrationCore.Refusal) {
        switch refusal {
        case .superseded, .unavailable, .interrupted: self = .serverBusy
        case .notAuthorized: self = .notAuthorized
        }
    }
}
