import NIOCore
import Synchronization

/// Ends the sessions that have been offline longest, when a queue or a new session lacks room. Safe on any thread.
///
/// A session is *abandoned* once its client has been offline for 30 days in which the node was running (`Outages`). It
/// still ends only on demand, so nothing is lost while there is room. The sessions of bridges never end this way.
///
/// A message cannot wait for room, because its publisher would then be delayed on behalf of an offline client. So a
/// shard *requests* room, and exceeds its limit at once if room is going to be made:
///
/// 1. A periodic *survey* of all shards finds the abandoned sessions. Its summary, the *supply*, answers the requests.
/// 2. Requests add up to a *demand*. Within a second, a round surveys again and ends enough sessions to meet it.
/// 3. The freed disk space takes a moment to show in the limits. Requests are granted meanwhile, but add no demand.
///
/// A peer's sessions take room here too, in its replica. The cluster therefore reports the peers' supplies, and passes
/// the demand to the peer that has the longest absence. `RoomPlanner` makes all decisions.
final class AbandonedSessions: Sendable {
    private let planner: Mutex<RoomPlanner>
    private let isInRound: Atomic<Bool> = Atomic(false)

    init(now: UInt64) {
        self.planner = Mutex(RoomPlanner(outages: Outages(start: now)))
    }

    var outages: Outages {
        get { self.planner.withLock { $0.outages } }
        set { self.planner.withLock { $0.outages = newValue } }
    }

    /// See `RoomPlanner.requestSession`.
    func requestSession(now: UInt64) -> Bool { self.planner.withLock { $0.requestSession(now: now) } }

    /// See `RoomPlanner.request`.
    @discardableResult
    func request(bytes: Int, disconnectedAt: UInt64? = nil, now: UInt64) -> Bool {
        self.planner.withLock { $0.request(bytes: max(1, bytes), disconnectedAt: disconnectedAt, now: now) }
    }

    /// See `RoomPlanner.covers`.
    func covers(bytes: Int, now: UInt64) -> Bool { self.planner.withLock { $0.covers(bytes: bytes, now: now) } }

    /// Starts a round if one is due. Call it every second.
    func review(_ shared: BrokerShared, now: UInt64) {
        guard shared.configuration.promotion == nil, !self.isInRound.load(ordering: .acquiring) else { return }
        let isDeleting: Bool = shared.storage?.space?.isDeletingQueues == true
        guard let demand = self.planner.withLock({ $0.beginRound(isDeleting: isDeleting, now: now) }) else { return }
        self.isInRound.store(true, ordering: .releasing)
        self.meet(demand, shared) { self.isInRound.store(false, ordering: .releasing) }
    }

    /// Surveys the loaded sessions before messages arrive. Until the first survey, all requests are granted, so a burst
    /// could fill the disk.
    func onLoaded(_ shared: BrokerShared, now: UInt64) async {
        guard shared.configuration.promotion == nil, self.planner.withLock({ $0.isActive(now: now) }) else { return }
        await self.meet(RoomDemand(), shared)
    }

    /// Surveys all shards and ends the chosen sessions.
    fileprivate func meet(_ demand: RoomDemand, _ shared: BrokerShared) async {
        _ = await shared.requests.request { (respond: @escaping @Sendable (Bool) -> Void) in
            self.meet(demand, shared) { respond(true) }
        }
    }

    /// `done` is not called if the broker stops meanwhile.
    private func meet(_ demand: RoomDemand, _ shared: BrokerShared, done: @escaping @Sendable () -> Void) {
        self.survey(shard: 0, from: 0, found: [], shared) { candidates, now in
            for candidate in self.planner.withLock({ $0.choose(from: candidates, for: demand, now: now) }) {
                shared.mailboxes[candidate.location.shard].post(.command { Self.end(candidate, on: $0) })
            }
            done()
        }
    }

    /// Continues a survey at one slot of a shard. Each step is short, so that the shard's clients are served in between.
    private func survey(
        shard index: Int,
        from slot: Int,
        found: [[RoomPlanner.Candidate]],
        _ shared: BrokerShared,
        done: @escaping @Sendable ([RoomPlanner.Candidate], _ now: UInt64) -> Void
    ) {
        shared.mailboxes[index].post(
            .command { shard in
                shard.beginTick()
                let outages: Outages = self.outages
                var part: [RoomPlanner.Candidate] = []
                let next: Int? = shard.walkSessions(from: slot, stepsMax: 10_000) { session in
                    if let candidate = Self.candidate(session, on: shard, outages) { part.append(candidate) }
                    return 0
                }
                let all: [[RoomPlanner.Candidate]] = found + [part]
                if let next {
                    // Pause, as a loop reads its sockets only when no task is ready.
                    shard.eventLoop.scheduleTask(in: .microseconds(50)) {
                        self.survey(shard: index, from: next, found: all, shared, done: done)
                    }
                } else if index + 1 < shared.shardCount {
                    self.survey(shard: index + 1, from: 0, found: all, shared, done: done)
                } else {
                    done(Array(all.joined()), shard.nowMilliseconds)
                }
            }
        )
    }

    private static func candidate(_ session: Session, on shard: Shard, _ outages: Outages) -> RoomPlanner.Candidate? {
        guard session.disconnectedAt != 0, session.connection == nil, session.lifecycle.isSettled,
            session.jobsInTransit == nil, !session.clientID.isReserved
        else { return nil }
        let absence: UInt64 = outages.runningTime(since: session.disconnectedAt, now: shard.nowMilliseconds)
        guard absence > RoomPlanner.absenceMin, shard.sessions[session.clientID] === session else { return nil }
        return RoomPlanner.Candidate(
            clientID: session.clientID,
            location: session.location,
            absence: absence,
            bytes: session.state.queue.byteCount + session.state.queue.waitingCount * QueueSpace.rowBytes
        )
    }

    /// Ends a session, unless its client has returned since the survey.
    private static func end(_ candidate: RoomPlanner.Candidate, on shard: Shard) {
        shard.beginTick()
        guard shard.shared.directory.location(of: candidate.clientID) == candidate.location,
            let session: Session = shard.sessions.find(candidate.clientID, candidate.location),
            Self.candidate(session, on: shard, shard.shared.abandoned.outages) != nil
        else { return }
        shard.shared.discards.withLock { $0 }.onAbandoned(candidate.clientID.text, shard.logger)
        shard.end(session, .abandoned)
    }

    fileprivate func withPlanner<Result: Sendable>(_ body: (inout RoomPlanner) -> Result) -> Result {
        self.planner.withLock { body(&$0) }
    }
}

/// The cluster's part in ending abandoned sessions. Safe on any thread.
extension Broker {
    private var currentMilliseconds: UInt64 { self.shared.clock.milliseconds(at: self.linkLoop.now) }

    /// Ends abandoned sessions to make room on a peer that holds this node's replica.
    ///
    /// - Returns: the sessions that are left.
    package func makeRoom(for demand: RoomDemand) async -> RoomSupply {
        if !demand.isEmpty { await self.shared.abandoned.meet(demand, self.shared) }
        return self.shared.abandoned.withPlanner { $0.own }
    }

    /// Passes each of these peers its part of this node's demand, and records its supply.
    ///
    /// - Parameter send: returns the result of the peer's `makeRoom`; nil if it does not respond.
    package func seekRoom(at peers: [String], _ send: (_ peer: String, RoomDemand) async -> RoomSupply?) async {
        let abandoned: AbandonedSessions = self.shared.abandoned
        var supplies: [String: RoomSupply] = [:]
        for peer in abandoned.withPlanner({ $0.isActive(now: self.currentMilliseconds) }) ? peers : [] {
            let demand: RoomDemand = abandoned.withPlanner { $0.takeDemand(for: peer) }
            supplies[peer] = await send(peer, demand)
            guard demand.bytes > 0, supplies[peer] != nil else { continue }
            abandoned.withPlanner { $0.onFreeing(now: self.currentMilliseconds) }
        }
        let unresponsive: [String] = peers.filter { supplies[$0] == nil }
        abandoned.withPlanner { $0.onPeers(supplies, unresponsive: unresponsive, now: self.currentMilliseconds) }
    }
}
