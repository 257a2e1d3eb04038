import DunlinClusterCore
package import LocalBroker
package import NIOCore

/// Handing sessions over to other nodes before this one stops.
extension ClusterService {
    private static let pause = TimeAmount.milliseconds(10)
    /// How long the number of sessions may stay the same before the handover is abandoned. The remaining sessions may
    /// be about to lose their connections, or to reach other nodes.
    private static let stallMax = TimeAmount.seconds(2)
    /// The maximum number of times that a session is offered while no other session migrates. Offers are repeated
    /// because a busy node may miss the deadline for its claim.
    private static let offersMax: UInt8 = 3

    /// Tells the peers of sessions that were created without a claim, so that the peers look for those sessions here.
    package func announce(_ sessions: [HeldSession]) {
        self.loop.execute {
            let hub: LinkHub = self.state.value.hub
            for body in MigrationMessage.owned(all: sessions).map({ $0.encode() }) {
                for peer in hub.peers.keys { hub.send(control: body, to: peer) }
            }
        }
    }

    /// The peers that may receive this node's sessions. Stored sessions go only to nodes with storage.
    func destinations(among peers: Set<String>) async -> Set<String> {
        await self.run {
            let links = self.state.value
            return links.failover.hasOutbox ? peers.filter { links.hub.peers[$0]?.hasStorage != false } : peers
        } ?? []
    }

    /// Hands over the sessions of offline clients, and waits for those that are migrating. Returns early if the task is
    /// cancelled.
    ///
    /// - Parameters:
    ///   - peers: the names of the nodes that should receive them. Those without a link get none.
    ///   - timeout: after this, the sessions that are left stay here, unless sessions or pages of queues are still
    ///     moving.
    /// - Returns: how many sessions were offered, and how many are left.
    package func handOffSessions(to peers: Set<String>, within timeout: TimeAmount) async -> (all: Int, left: Int) {
        // Make sessions keep ledgers. A session that stays here may end up with two copies: one on this node's disk,
        // and one in its replica.
        self.loop.execute { self.state.value.failover.onDisturbance() }
        let end = self.broker.linkLoop.now + timeout
        // How often each session has been offered. The key is its hash, which takes a fraction of the memory.
        var offers = [Int: UInt8](minimumCapacity: self.broker.sessionCount)
        var count = self.broker.sessionCount
        var changedAt = self.broker.linkLoop.now
        while self.broker.sessionCount > 0, !Task.isCancelled {
            if self.broker.linkLoop.now >= end, await self.transferTimeLeft() == nil { break }
            if let over: EventLoopPromise<Void> = await self.beginOffers(to: peers, until: end, counts: &offers) {
                await withTaskCancellationHandler {
                    // The call fails only if the link loop has shut down, and then there are no links.
                    try? await over.futureResult.get()
                } onCancel: {
                    over.succeed()
                }
                changedAt = self.broker.linkLoop.now
            } else {
                // The call fails only if the link loop has shut down.
                try? await self.broker.linkLoop.scheduleTask(in: Self.pause) {}.futureResult.get()
            }
            if self.broker.sessionCount != count {
                if self.broker.sessionCount < count { offers = offers.mapValues { _ in 0 } }
                count = self.broker.sessionCount
                changedAt = self.broker.linkLoop.now
            }
            // Checked in every round, so that a migration has all of `stallMax` to finish after its last page.
            let isPaging: Bool? = await self.run { self.state.value.migrations?.core.isPaging == true }
            if isPaging == true { changedAt = self.broker.linkLoop.now }
            if self.broker.linkLoop.now - changedAt > Self.stallMax { break }
        }
        return (offers.count, self.broker.sessionCount)
    }

    /// How much longer to wait because a session or a page has moved recently; nil if none has.
    package func transferTimeLeft() async -> TimeAmount? {
        let deadline: NIODeadline = await self.run { self.transferDeadline } ?? NIODeadline.distantPast
        let now: NIODeadline = self.loop.now
        return deadline > now ? deadline - now : nil
    }

    /// The time until which the latest session or page that has moved extends the wait. Read it on the link loop.
    private var transferDeadline: NIODeadline {
        let migrations = self.state.value.migrations
        guard let last = [migrations?.pagingLog.lastPageAt, migrations?.core.lastOfferTakenAt].compactMap(\.self).max()
        else { return .distantPast }
        return last + NodeLifecycle.handoverTimeout
    }

    private func succeed(_ promise: EventLoopPromise<Void>, unlessProgressingAt deadline: NIODeadline) {
        self.loop.scheduleTask(deadline: deadline) { () -> Void in
            guard self.transferDeadline > self.loop.now else { return promise.succeed() }
            self.succeed(promise, unlessProgressingAt: self.transferDeadline)
        }
    }

    /// Offers the offline sessions that have offers left. It does not wait for them to migrate, because the list would
    /// keep their client IDs allocated, and with them the pages of the sessions that have left.
    ///
    /// - Returns: a promise for the end of the offers; nil if there is no session to offer.
    private func beginOffers(
        to peers: Set<String>,
        until end: NIODeadline,
        counts: inout [Int: UInt8]
    ) async -> EventLoopPromise<Void>? {
        var sessions: [OfferedSession] = await self.broker.offlineSessions()
        sessions.removeAll { counts[$0.hashValue, default: 0] >= Self.offersMax }
        guard !sessions.isEmpty else { return nil }
        for session in sessions { counts[session.hashValue, default: 0] += 1 }
        // Completion, the deadline and a cancellation may each fulfil the promise. It ignores all but the first.
        let over = self.broker.linkLoop.makePromise(of: Void.self)
        self.broker.linkLoop.submit { [sessions] in
            guard let migrations = self.state.value.migrations else { return over.succeed() }
            self.succeed(over, unlessProgressingAt: end)
            migrations.handOff(sessions, to: peers).cascade(to: over)
        }.whenFailure { over.fail($0) }
        return over
    }
}
