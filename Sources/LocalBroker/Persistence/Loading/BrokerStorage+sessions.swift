import Logging
import NIOCore
import Protocol
import Support
import Synchronization

/// Loads the sessions of an earlier process: reads them into a `SessionLoadPlan`, and installs its result.
extension BrokerStorage {
    /// How many sessions are passed to a shard at a time.
    private static let installedCountMax: Int = 256

    /// Assigns every stored session to a shard. When this returns, their routes are in effect. `SessionLoadPlan.Start`
    /// explains the flags.
    ///
    /// - Returns: how many sessions were deleted because of `areAdopted`.
    /// - Throws: `BrokerError` if the storage cannot be read.
    @discardableResult
    func loadSessions(
        into shards: [NIOLoopBound<Shard>],
        _ shared: BrokerShared,
        areAdopted: Bool = false,
        hasPromotedReplica: Bool = false
    ) async throws -> Int {
        var start: SessionLoadPlan.Start = self.start(shared)
        (start.areAdopted, start.hasPromotedReplica) = (areAdopted, hasPromotedReplica)
        var plan = SessionLoadPlan(start)
        let lastMessage: UInt64 = try await self.read(into: &plan, shared)
        let servedGroups = Set(plan.sessions.values.lazy.flatMap(\.session.servedGroups))
        let residualQueues: [LoadedSession] = plan.sessions.values.filter(\.isResidualQueue).map(\.session)
        var shares: [SessionLoadPlan.Share] = plan.finish(shardCount: shards.count)
        for change in exchange(&plan.changes, with: []) { self.submit(change) }

        for queue in residualQueues { Self.note(residualQueue: queue, shared) }
        Self.register(shares, in: shared.directory)
        for (index, shard) in shards.enumerated() {
            try await shard.eventLoop.submit { [count = shares[index].sessions.count] in
                shard.value.journal.continueMessages(from: lastMessage)
                shard.value.delivery.groupsServedBefore = servedGroups
                shard.value.sessions.reserveCapacity(count)
            }.get()
            try await Self.install(&shares[index].sessions, in: shard, shared)
        }
        shared.wills.awaitsRoutes.store(true, ordering: .relaxed)
        // A will that is due must not be published before the routes of all shards exist.
        for (shard, folded) in zip(shards, shares.map(\.residualQueues)) {
            try await shard.eventLoop.submit { [lacksWills = plan.lastWill == 0] in
                shard.value.beginTimers(folding: folded, lacksWills: lacksWills)
            }.get()
        }
        if let shard = shards.first {
            try await shard.eventLoop.submit { [outbox = plan.outbox, wills = plan.dueWills] in
                shard.value.willStore.load(wills)
                shard.value.loadedOutbox = outbox
            }.get()
        }
        shared.downtime.begin(self.downtime, lastMessage: lastMessage)
        shared.abandoned.outages = self.outages
        await shared.abandoned.onLoaded(shared, now: start.nowMilliseconds)
        self.noteUse()
        return plan.adoptedCount
    }

    private func start(_ shared: BrokerShared) -> SessionLoadPlan.Start {
        let (now, promotion) = (self.clock.startMilliseconds, shared.configuration.promotion)
        let date: Int64 = Int64(clamping: shared.wallClock()) - Int64(clamping: self.downtime.untrustedMilliseconds)
        return SessionLoadPlan.Start(
            nowMilliseconds: now,
            wallLead: date - Int64(clamping: now) - (promotion == nil ? 0 : PromotionSettings.clockError),
            unconfirmedDowntime: promotion?.unconfirmedDowntime ?? self.downtime.unconfirmedMilliseconds,
            lastBootEpoch: self.lastBootEpoch,
            lastBatch: self.lastPosition?.number,
            hadReplicas: self.hadReplicas,
            configuration: shared.configuration
        )
    }

    // MARK: Reading

    /// - Returns: the highest message number.
    private func read(into plan: inout SessionLoadPlan, _ shared: BrokerShared) async throws -> UInt64 {
        try await self.forEach(.settings) { value in
            guard case .setting(let setting) = value else { return }
            plan.add(setting)
            shared.absence.endedSessions.withLock { $0.load(setting) }
        }
        try await self.forEach(.sessions) { if case .session(let session) = $0 { plan.add(session) } }
        plan.endSessions()
        try await self.forEach(.subscriptions) { if case .subscription(let stored) = $0 { plan.add(stored) } }
        plan.endSubscriptions()
        let queues: QueueLoader = try await self.readQueues(of: plan)
        for change in exchange(&plan.changes, with: []) + queues.changes { self.submit(change) }
        self.writer.onLoaded(queues.counts, orphans: queues.orphans)
        try await self.forEach(.receipts) { if case .receipt(let receipt) = $0 { plan.add(receipt) } }
        try await self.forEach(.wills) { value in
            guard case .will(let will) = value else { return }
            plan.add(will)
            // The node may have failed before it announced the connection, and a peer may still send an earlier will.
            guard let id = will.record.withUnsafeBytes({ MessageRecord.read($0)?.id }), id.isWill else { return }
            shared.observe(epoch: id.connection.epoch)
            shared.wills.note([id.connection], nowSeconds: 0)
        }
        let last: UInt64 = max(plan.sessions.keys.max() ?? 0, plan.lastWill, queues.orphans.max() ?? 0)
        shared.lastSessionNumber.store(last, ordering: .relaxed)
        return queues.lastMessage
    }

    private func readQueues(of plan: SessionLoadPlan) async throws -> QueueLoader {
        let queues = QueueLoader(plan, queueMemoryBytes: self.queueMemoryBytes)
        try await self.forEachDelivery(wants: queues.wants, queues.add, isInTail: queues.isInTail, onTail: queues.add)
        for (number, item) in plan.sessions {
            if let identifiers: StoredIdentifiers = item.session.finishQueue() {
                queues.changes.append(.put(.setting(identifiers.setting(ofSession: number))))
            }
            // If the client has received a message, the messages before it in the queue must have been sent too.
            guard item.session.receivedThrough != 0 else { continue }
            let (after, through) = (item.session.state.queue.tail.after, item.session.receivedThrough)
            try await self.forEachMessage(of: number, after: after, through: through) { message in
                item.session.state.queue.removeFromTail(message.delivery)
                queues.add(message.delivery, message)
            }
        }
        return queues
    }

    // MARK: Installing

    /// Enters the sessions in the directory, which is still empty.
    private static func register(_ shares: [SessionLoadPlan.Share], in directory: SessionShardMap) {
        directory.reserveCapacity(shares.reduce(0) { $0 + $1.sessions.count })
        for (shard, share) in shares.enumerated() {
            for item in share.sessions {
                let (client, user) = (item.session.clientID, item.session.state.userName)
                item.location = directory.claim(client, shard: shard, userName: user)?.location
            }
        }
    }

    /// Moves sessions to their shard, and waits until their routes are in effect.
    ///
    /// They move a few at a time, and each loaded form is freed as it goes. Otherwise all sessions would be in memory
    /// twice, and the shard's event loop would be blocked until the last one is installed.
    private static func install(
        _ sessions: inout [SessionLoadPlan.Item],
        in shard: NIOLoopBound<Shard>,
        _ shared: BrokerShared
    ) async throws {
        sessions.reverse()
        while !sessions.isEmpty {
            let part = sessions.suffix(Self.installedCountMax).reversed().map { ($0.session, $0.location) }
            sessions.removeLast(part.count)
            let operations: [RouteOperation] = try await shard.eventLoop.submit {
                shard.value.beginTick()
                return part.flatMap { session, location in
                    location.map { shard.value.adopt(session, location: $0) } ?? []
                }
            }.get()
            await withCheckedContinuation { continuation in
                shared.routes.apply(operations, published: { continuation.resume() })
            }
        }
    }

    private static func note(residualQueue: LoadedSession, _ shared: BrokerShared) {
        let clientID: String = residualQueue.clientID.text
        shared.reconciliation.loadedResidualQueues.withLock { _ = $0.insert(clientID) }
        shared.configuration.logger.debug(
            "residual queue loaded",
            metadata: ["client": "\(clientID.logged)", "count": "\(residualQueue.state.queue.waitingCount)"]
        )
    }
}
