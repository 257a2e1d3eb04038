import DunlinClusterCore
import LocalBroker
import Logging
import NIOCore
import Support

/// Holds messages for other nodes' persistent sessions until the nodes that now have those sessions have received them.
///
/// A link keeps unacknowledged messages only in memory, and only up to a limit. That is not enough when the peer stays
/// absent for long, or when this node restarts meanwhile. The *outbox* stores and replicates these messages like a
/// session's queue. The sessions may also have migrated or failed over in the meantime, so it must find them wherever
/// they are.
///
/// Each peer's outlet has a *lane* (`OutboxLane`), and so does each absent member that may have persistent sessions
/// (`RosterKeeper`). Messages are stored in *segments* (`OutboxQueue`). A segment is sent *directly* to its member, and
/// *redirected* to the other nodes, where only that member's former sessions accept it. A *gap* is a place that a
/// redirection cannot reach, such as an absent member or a pending promotion.
///
/// The invariant: a segment is deleted only when its member has confirmed it or will never receive it, and its last
/// routing has missed no gap (`SegmentProgress`). No timeout deletes a segment. Sessions drop the resulting duplicates
/// by their message identities.
///
/// In the ordinary case, the peer confirms messages in time, and the lane only refers to the link's buffers. Nothing is
/// written. An outage proceeds as follows:
///
/// 1. The peer is declared dead, or a publisher's wait times out. The lane stores the unconfirmed messages, and the
///    publisher's acknowledgement waits for that write.
/// 2. The link's queue grows. New messages are *diverted*: they go only to the outbox, which keeps their order.
/// 3. The peer returns. If the link delivers its own copy, the stored one is deleted unread. `OutboxSender` sends the
///    diverted segments, and the diversion ends when it has caught up.
///
/// Failures:
/// - This node restarts, or the links discard their state for the member. Its lane is *parked*: all messages are
///   diverted, and are selected by the stored filters of all peers (`StoredRoutes`).
/// - The member's sessions are adopted, or the operator forgets it. It is *released*. Its segments are only redirected,
///   and their messages for share groups go to other group members.
/// - This node fails. Its promoted replica moves the outbox to its host (`OutboxTransfer`).
/// - This node has no data directory. It has no lanes, and holds only redirected messages, in memory.
///
/// `review` applies these rules after each event. `docs/internals/outbox.md` has the limits and the stored format.
///
/// Owned by the link loop.
final class OutboxCoordinator {
    private static let reviewInterval: TimeAmount = .milliseconds(100)
    /// How long the frequent reviews continue after an event. Afterwards, one review per heartbeat is enough.
    private static let reviewPeriod: TimeAmount = .seconds(5)
    /// How much memory a node without a disk uses for messages whose share groups have no known members.
    private static let unassignedBytesMax: Int = 32 << 20

    private unowned let failover: FailoverCoordinator
    private var hub: LinkHub { self.failover.hub }
    let queue: OutboxQueue
    /// Nil unless this is a promoted replica.
    let publishedWills: PublishedWills?
    let members: RosterKeeper
    private let sender: OutboxSender
    private let router: OutboxRouter
    private(set) var routes: StoredRoutes
    private(set) lazy var routeExchange: RouteExchange = RouteExchange(self, failover: self.failover)
    private var lanes: [OutboxLane] = []
    private var formerSessions: [FormerSessions] = []
    private var markers = HeldMarkers()
    /// The member that is being added, if its sessions were adopted while it was running.
    var returningMember: NodeID?
    private var isStarted: Bool = false
    /// The number of messages that were dropped since the last review because they exceeded `unassignedBytesMax`.
    private var unassignedLost: Int = 0
    private var lastEvent: NIODeadline = .distantPast
    private var nextReview: (due: NIODeadline, task: Scheduled<Void>)?

    init(_ failover: FailoverCoordinator, broker: Broker) {
        let storage = OutboxStorage(of: broker)
        let router = OutboxRouter(of: broker)
        self.failover = failover
        self.router = router
        let onMissing: (Int, String) -> Void = { [weak failover] in
            failover?.outbox?.count(lost: $0, for: $1, "they are missing from storage")
        }
        self.publishedWills = storage.isPromotedReplica ? PublishedWills(of: broker, onMissing: onMissing) : nil
        self.queue = OutboxQueue(
            storage,
            isStored: storage.isDurable,
            onChange: { [weak failover] in failover?.outbox?.scheduleReview(in: .zero) },
            onMissing: onMissing
        )
        self.members = RosterKeeper(failover, storage: storage)
        self.sender = OutboxSender(hub: failover.hub, queue: self.queue, router: router)
        self.routes = StoredRoutes(storage, hub: failover.hub)
        router.onUnassigned { [weak self] in self?.keep(unassigned: $0) ?? false }
    }

    var isDurable: Bool { self.queue.storage.isDurable }

    var isIdle: Bool { self.sender.isIdle(gaps: self.members.gaps) }

    // MARK: Starting

    /// Restores the stored outbox. Call it once the sessions are loaded, and before links are opened.
    func restore() {
        guard let stored: StoredOutbox = self.queue.storage.takeLoaded() else { return }
        self.queue.restore(stored.segments)
        self.members.restore(stored.settings)
        self.routes = StoredRoutes(self.queue.storage, hub: self.hub, settings: stored.settings)
        // The node that has adopted these sessions may fail before its subscription table arrives.
        self.onRoutes(
            stored.adoptedFilters.map { TableChange(filter: $0, interest: TableChange.persistentBit | $1) },
            areAll: true
        )
        if !self.failover.core.members.roster.isEmpty { self.failover.broker?.enableReconciliation() }
    }

    /// Uses the stored routes for the members whose subscription tables have not arrived. Call it before clients are
    /// accepted.
    func start() {
        self.isStarted = true
        for peer in self.hub.peers.values { self.useStoredRoutes(for: peer) }
        self.review()
        self.failover.updateCondition()
        for segment in self.queue.segments where segment.progress.isQueued { segment.lane?.divert() }
    }

    private func useStoredRoutes(for peer: LinkPeer) {
        let hasTable = peer.incoming?.isTableCurrent == true
        guard !hasTable || self.failover.mayHostUnknownSessions(peer),
            self.failover.core.members.roster[peer.name]?.state == .active
        else { return }
        // A share group that is not in the member's table would take messages from the group's members elsewhere.
        self.setStoredRoutes(self.routes.all.filter { !hasTable || !$0.isShared }, of: peer)
        self.hub.host.applyRoutes(peer.oldRoutes(besides: peer.table.all), of: peer.outlet)
    }

    private func setStoredRoutes(_ routes: [TableChange], of peer: LinkPeer) {
        peer.oldRoutes = routes
        peer.outlet.lane?.coversPromotedReplicas = !routes.isEmpty && self.failover.mayHostUnknownSessions(peer)
    }

    /// A peer's stored routes have been added to this node's.
    ///
    /// - Parameter members: the members that may have persistent sessions, and have never sent their tables to this
    ///   process.
    func onRoutesFetched(for members: [NodeID]) {
        for member in members where !self.failover.core.isSuperseded(member) {
            let peer = self.hub.peers[member.name]
            guard peer?.incoming == nil else { continue }
            self.failover.core.members.learn(RosterEntry(member, .active))
            if let peer {
                if self.isStarted { self.useStoredRoutes(for: peer) }
            } else if let lane = self.lane(to: member.name), lane.outlet.isAbsent {
                if !lane.isParked {
                    self.hub.absentPeers[member.name]?.routes = self.routes.all
                    self.hub.absentPeers[member.name]?.hasOldRoutes = true
                }
                self.hub.host.replaceRoutes(self.routes.all, of: lane.outlet)
            }
        }
        self.review()
    }

    // MARK: Outlets

    /// The outlet that has collected a member's messages while the links had no state for it.
    func parkedOutlet(of name: String) -> PeerOutlet? {
        self.lanes.first { $0.isParked && $0.member.name == name }?.outlet
    }

    func onAttached(_ outlet: PeerOutlet) {
        guard self.isDurable else { return }
        self.lanes.append(OutboxLane(outlet, queue: self.queue, linkBytesMax: self.hub.configuration.sender.bytesMax))
        self.lanes.last?.activate()
    }

    func onAdded(_ peer: LinkPeer) {
        guard let lane: OutboxLane = self.lanes.first(where: { $0.outlet === peer.outlet }) else { return }
        let lacksBacklog: Bool = lane.member.epoch == Redirection.unknownNode && !lane.isParked
        if lane.member.name == peer.name { lane.member.epoch = peer.epoch }
        lane.activate()
        if exchange(&lane.isParked, with: false) { self.setStoredRoutes(self.routes.all, of: peer) }
        if self.returningMember.take()?.name == peer.name, lacksBacklog {
            lane.mergeWait = MergeWait(now: self.hub.loop.now)
            self.failover.broker?.delaysForMerges = true
            lane.divert()
        }
        self.scheduleReview(in: .zero)
    }

    func onLinkUp(_ name: String) {
        self.lastEvent = self.hub.loop.now
        self.members.report(hasMessages: !self.queue.segments.isEmpty, newPeer: name)
    }

    func onReport(_ report: OutboxReport, from peer: LinkPeer) {
        // An outbox relies on message identities, even without replication.
        if report.isDurable || self.isDurable { self.failover.broker?.enableReconciliation() }
        self.members.onReport(report, from: peer)
        self.members.update()
        self.review()
    }

    func onUnlinked(_ peer: LinkPeer) {
        peer.outlet.lane?.isLinked = false
        self.routeExchange.noteTable(of: peer)
        let isKnown: Bool =
            self.isStarted && peer.hasStorage != nil || self.routeExchange.hasReceivedTable(of: peer.process)
        if isKnown, peer.persistentRoutes.isEmpty { self.failover.core.members.onIdle(peer.name) }
        self.scheduleReview(in: .zero)
    }

    /// Call it after `onUnlinked` for a member that has failed or left, while its promoted replicas are still peers.
    func onPeerLost(_ member: NodeID) {
        guard self.isDurable, self.failover.replacedPrimary == nil else { return }
        self.members.interrupted.onLost(member.name, failover: self.failover, routes: self.routes)
        if self.members.interrupted.hosts.contains(member.name) {
            self.failover.core.members.learn(RosterEntry(member, .active))
        }
    }

    /// Decides whether the outbox keeps an outlet that the links no longer use.
    ///
    /// - Returns: whether the outlet must continue to collect messages.
    func retains(_ outlet: PeerOutlet) -> Bool {
        guard let lane: OutboxLane = outlet.lane, self.isStarted else { return false }
        if self.hub.isStopping {
            lane.rewind(to: 0)
            return true
        }
        self.members.update()
        guard self.members.missing.contains(where: { $0.name == lane.member.name }),
            self.parkedOutlet(of: lane.member.name) == nil
        else { return false }
        self.park(lane)
        return true
    }

    func onDetached(_ outlet: PeerOutlet) {
        outlet.lane?.deactivate()
        self.lanes.removeAll { $0.outlet === outlet }
        self.routes.markAllForSweep()
        self.scheduleReview(in: .zero)
    }

    func onRoutes(_ changes: [TableChange], areAll: Bool) {
        guard self.isDurable else { return }
        self.routes.note(changes)
        if areAll { self.routes.markAllForSweep() }
    }

    /// A member has restarted while its replica may be on a node that this one cannot reach.
    func onRestarted(_ process: NodeID, routes: [TableChange]) {
        let routes: [TableChange] = routes.filter { !$0.isShared }
        guard self.isStarted, !routes.isEmpty, let broker: Broker = self.failover.broker else { return }
        let outlet: PeerOutlet = broker.attachPeer(name: PromotedReplica.name(of: process, at: process.name))
        let sessions = FormerSessions(
            of: process,
            filters: routes.map(\.filter),
            outlet: outlet,
            queue: self.queue,
            gaps: self.members.gaps
        )
        self.formerSessions.append(sessions)
        outlet.backing = sessions
        outlet.isDiverted = true
        self.queue.storage.setStoring(true, for: outlet.slot)
        self.hub.host.setAbsent(outlet, true)
        self.hub.host.replaceRoutes(routes, of: outlet)
    }

    private func park(_ lane: OutboxLane) {
        assert(self.isDurable, "a node without a data directory has no lanes")
        lane.rewind(to: 0)
        lane.isParked = true
        lane.isLinked = false
        lane.member.epoch = Redirection.unknownNode
        lane.outlet.name = lane.member.name
        lane.outlet.awaitedUntil = nil
        self.hub.host.setAbsent(lane.outlet, true)
        self.hub.host.replaceRoutes(self.routes.all, of: lane.outlet)
    }

    // MARK: Messages

    /// Delivers messages to the sessions that used to be at `primary`.
    ///
    /// - Parameter isOrphaned: whether neither `primary` nor its node's next process will receive the messages
    ///   directly.
    func redirect(_ records: ByteBuffer, of primary: NodeID, isOrphaned: Bool) {
        self.queue.append(records, SegmentProgress(for: primary, isOrphaned ? .abandoned : .confirmed))
    }

    /// Gives messages to other members of their share groups.
    func reassign(_ shares: ByteBuffer) {
        self.queue.append(shares, SegmentProgress(for: NodeID(name: "", epoch: 0), .abandoned, reassignsShares: true))
    }

    /// Keeps messages for share groups whose members may be on nodes that this one cannot reach yet.
    private func keep(unassigned shares: ByteBuffer) -> Bool {
        let missed: Set<SegmentProgress.Gap>? = self.isStarted ? self.members.gaps : nil
        // Even a node that has restarted without a disk receives the backlog for its former group members.
        guard missed?.isEmpty != true else { return false }
        guard self.isDurable || self.queue.bytes < Self.unassignedBytesMax else {
            self.unassignedLost += OutboxRecords.sequenced(shares).1
            return false
        }
        RecoveryBranch.jobWithoutMemberKept.mark()
        let nobody = NodeID(name: "", epoch: 0)
        self.queue.append(shares, SegmentProgress(for: nobody, .abandoned, missed: missed, reassignsShares: true))
        return true
    }

    /// Calls `body` when the messages added so far are as safe as this node can make them.
    func whenStored(_ body: @escaping () -> Void) {
        if self.isDurable { self.queue.storage.whenStored(body) } else { body() }
    }

    /// Calls `send`, usually at once, when this node's marker for a session that leaves `member` may follow its
    /// messages.
    func whenMarkerMayFollow(to member: String, mayBeForMerge: Bool, _ send: @escaping () -> Void) {
        guard self.failover.broker?.delaysForMerges == true, let lane: OutboxLane = self.lane(to: member) else {
            return send()
        }
        self.markers.add(behind: lane, mayBeForMerge: mayBeForMerge, now: self.hub.loop.now, send: send)
        self.scheduleReview(in: .zero)
    }

    /// The operator states that a member will not return.
    func forget(_ name: String) {
        guard let member: NodeID = self.failover.core.members.roster[name]?.node else { return }
        self.failover.core.members.learn(RosterEntry(member, .released))
        if !self.failover.hasFailedOver(member) {
            let queued: [OutboxSegment] = self.queue.segments.filter {
                $0.progress.isQueued && $0.progress.member.name == name
            }
            self.count(lost: queued.reduce(0) { $0 + $1.count }, for: name, "the member was forgotten")
        }
        self.review()
    }

    private func count(lost: Int, for name: String, _ reason: String) {
        guard lost > 0 else { return }
        self.hub.past.sender.lost += UInt64(lost)
        self.hub.logger.warning(
            "dropped messages from the outbox: \(reason)",
            metadata: ["peer": "\(name.nodeDisplayName)", "messages": "\(lost)"]
        )
    }

    // MARK: Review

    /// Updates the lanes and segments to match the state of the cluster. Call it at every heartbeat.
    func review() {
        guard self.isStarted, !self.hub.isStopping else { return }
        self.count(
            lost: exchange(&self.unassignedLost, with: 0),
            for: self.hub.configuration.name,
            "this node has no data directory, and no more memory for share groups whose members are unreachable"
        )
        self.members.update()
        self.routeExchange.request()
        let gaps: Set<SegmentProgress.Gap> = self.members.gaps
        self.reviewLanes(isComplete: gaps.isEmpty)
        self.reviewFormerSessions(gaps: gaps)
        let missing: [NodeID] = self.members.missing
        self.members.interrupted.review(self.hub, missing: missing) { self.parkedOutlet(of: $0) != nil }
        self.assignSegments()
        for lane in self.lanes where lane.isActive {
            lane.gaps = gaps
            if self.hub.peers[lane.outlet.name]?.oldRoutes.isEmpty == true { lane.coversPromotedReplicas = false }
            self.reviewMergeWait(of: lane)
            if lane.hasRoom { lane.endDiversionIfCaughtUp() }
            self.queue.storage.setStoring(lane.outlet.isAbsent || lane.outlet.isDiverted, for: lane.outlet.slot)
        }
        if !self.lanes.contains(where: \.isCatchingUp) { self.failover.broker?.delaysForMerges = false }
        self.sendDueMarkers()
        if gaps.isEmpty { self.routes.sweep(self.hub.peers.values) }
        let hasMessages: Bool = !self.queue.segments.isEmpty
        if hasMessages || self.members.expectsRedirections { self.failover.onDisturbance() }
        // Expect a peer's backlog only if there are no gaps, because otherwise the peer keeps its messages after
        // sending them.
        self.router.setExpectsBacklog(gaps.isEmpty && self.members.expectsRedirections)
        self.members.report(hasMessages: hasMessages)
        self.sender.resume(gaps: gaps)
        if hasMessages && self.hub.loop.now < self.lastEvent + Self.reviewPeriod || !self.markers.isEmpty
            || self.lanes.contains(where: { $0.isActive && $0.mergeWait != nil })
        {
            self.scheduleReview(in: Self.reviewInterval)
        }
    }

    private func reviewMergeWait(of lane: OutboxLane) {
        guard lane.mergeWait != nil else { return }
        let isBusy: Bool = self.hub.peers[lane.outlet.name]?.isInSync != true || self.failover.isMerging
        if lane.mergeWait?.isOver(isBusy: isBusy, now: self.hub.loop.now) == true { lane.mergeWait = nil }
    }

    private func sendDueMarkers() {
        guard !self.markers.isEmpty else { return }
        for send in self.markers.takeDue(isMerging: self.failover.isMerging, now: self.hub.loop.now) { send() }
    }

    private func reviewFormerSessions(gaps: Set<SegmentProgress.Gap>) {
        for sessions in self.formerSessions {
            sessions.gaps = gaps
            guard sessions.isOver(self.failover) else { continue }
            self.queue.storage.setStoring(false, for: sessions.outlet.slot)
            self.hub.host.detach(sessions.outlet)
            sessions.outlet.backing = nil
            self.formerSessions.removeAll { $0 === sessions }
        }
    }

    private func reviewLanes(isComplete: Bool) {
        let missing: [String] = self.members.missing.map(\.name)
        for lane in self.lanes where lane.isActive && lane.outlet.isAbsent {
            if lane.isParked {
                if !missing.contains(lane.member.name) { self.hub.host.detach(lane.outlet) }
            } else if lane.outlet.awaitedUntil == nil {
                let isReleased: Bool = self.failover.core.members.roster[lane.member.name]?.state == .released
                // Messages for share groups stay stored until the backlog's copies have been reassigned.
                let isNeeded: Bool = self.failover.backlogs.hasStrandedShares(lane.member.name)
                if lane.outlet.isRedundant || (isReleased || isComplete) && !isNeeded {
                    lane.deactivate()
                } else {
                    lane.storeUnconfirmed()
                }
            }
        }
        for name in missing where self.isDurable && self.lane(to: name) == nil {
            if let lane: OutboxLane = self.hub.host.attach(peer: name).lane { self.park(lane) }
        }
    }

    private func lane(to name: String) -> OutboxLane? {
        self.hub.peers[name]?.outlet.lane ?? self.lanes.last { $0.isActive && $0.member.name == name }
    }

    private func assignSegments() {
        for segment in self.queue.segments where segment.lane == nil && segment.progress.awaitsMember {
            let name: String = segment.progress.member.name
            self.queue.evict(segment)
            if name == self.hub.configuration.name {
                RecoveryBranch.outboxReachesItsOwnMember.mark()
                self.queue.update(segment) { $0.onArrivedAtMember() }
            } else if let lane: OutboxLane = self.lane(to: name), segment.progress.isQueued || lane.isParked {
                self.queue.update(segment) { $0.onLinkLost() }
                segment.lane = lane
            } else {
                self.queue.update(segment) { $0.abandon() }
            }
        }
    }

    private func scheduleReview(in delay: TimeAmount) {
        let due: NIODeadline = self.hub.loop.now + delay
        if delay == .zero { self.lastEvent = due }
        guard !self.hub.isStopping, due < self.nextReview?.due ?? .distantFuture else { return }
        self.nextReview?.task.cancel()
        let task: Scheduled<Void> = self.hub.loop.assumeIsolated().scheduleTask(deadline: due) { [weak self] in
            self?.nextReview = nil
            self?.review()
        }
        self.nextReview = (due, task)
    }
}

@available(*, unavailable)
extension OutboxCoordinator: Sendable {}
