import DunlinClusterCore
package import LocalBroker
package import NIOCore

/// Giving sessions to other nodes before this one ends.
extension ClusterService {
    private static let pause = TimeAmount.milliseconds(10)
    /// How long the number of sessions may stay the same before the rest is given up. Their connections are about to be
    /// closed, or other nodes are about to have them.
    private static let stillMax = TimeAmount.seconds(2)
    /// How often a session is offered. A busy node may miss its time to claim it.
    private static let offersMax = 3
    /// How far each page of a queue extends a deadline.
    private static let timePerPage: TimeAmount = .seconds(15)

    /// Tells the peers of sessions that were created without a claim, so that they look for them here.
    package func announce(_ sessions: [HeldSession]) {
        self.loop.execute {
            let hub: LinkHub = self.state.value.hub
            for body in TakeoverMessage.owned(all: sessions).map({ $0.encode() }) {
                for peer in hub.peers.keys { hub.send(control: body, to: peer) }
            }
        }
    }

    /// Gives away the sessions of clients that are not connected, and waits for those that are on their way. Ends when
    /// the task is cancelled.
    ///
    /// - Parameters:
    ///   - peers: names of the nodes to have them. Those without a link get none.
    ///   - timeout: after this, the sessions that are left stay here, unless queues are still moving in pages.
    /// - Returns: how many were offered, and how many sessions are left.
    package func giveSessionsAway(to peers: Set<String>, within timeout: TimeAmount) async -> (all: Int, left: Int) {
        // Sessions that stay here may outlive this process both on its disk and in its replica.
        self.loop.execute { self.state.value.failover.onDisturbance() }
        let end = self.broker.linkLoop.now + timeout
        var offers = [OfferedSession: Int](minimumCapacity: self.broker.sessionCount)
        var count = self.broker.sessionCount
        var changedAt = self.broker.linkLoop.now
        while self.broker.sessionCount > 0, !Task.isCancelled {
            if self.broker.linkLoop.now >= end, await self.pagingTimeLeft() == nil { break }
            let sessions = await self.broker.sessionsAway().filter { offers[$0, default: 0] < Self.offersMax }
            if !sessions.isEmpty {
                for session in sessions { offers[session, default: 0] += 1 }
                await self.offer(sessions, to: peers, until: end)
                changedAt = self.broker.linkLoop.now
            } else {
                // Fails only if the loop is gone.
                try? await self.broker.linkLoop.scheduleTask(in: Self.pause) {}.futureResult.get()
            }
            if self.broker.sessionCount != count {
                count = self.broker.sessionCount
                changedAt = self.broker.linkLoop.now
            }
            // Checked in every round, so that a migration has all of `stillMax` to finish after its last page.
            let isPaging: Bool? = await self.run { self.state.value.takeover?.core.isPaging == true }
            if isPaging == true { changedAt = self.broker.linkLoop.now }
            if self.broker.linkLoop.now - changedAt > Self.stillMax { break }
        }
        return (offers.count, self.broker.sessionCount)
    }

    /// How much longer to wait because a page has moved recently; nil if none has.
    func pagingTimeLeft() async -> TimeAmount? {
        let deadline: NIODeadline = await self.run { self.pagingDeadline } ?? NIODeadline.distantPast
        let now: NIODeadline = self.loop.now
        return deadline > now ? deadline - now : nil
    }

    /// On the link loop.
    private var pagingDeadline: NIODeadline {
        guard let last = self.state.value.takeover?.pagingLog.lastPageAt else { return .distantPast }
        return last + Self.timePerPage
    }

    private func succeed(_ promise: EventLoopPromise<Void>, unlessPagingAt deadline: NIODeadline) {
        self.loop.scheduleTask(deadline: deadline) { () -> Void in
            guard self.pagingDeadline > self.loop.now else { return promise.succeed() }
            self.succeed(promise, unlessPagingAt: self.pagingDeadline)
        }
    }

    private func offer(_ sessions: [OfferedSession], to peers: Set<String>, until end: NIODeadline) async {
        // The end, the deadline and a cancellation may each fulfil the promise. It ignores all but the first.
        let over = self.broker.linkLoop.makePromise(of: Void.self)
        self.broker.linkLoop.submit {
            guard let takeover = self.state.value.takeover else { return over.succeed() }
            self.succeed(over, unlessPagingAt: end)
            takeover.giveAway(sessions, to: peers).cascade(to: over)
        }.whenFailure { over.fail($0) }
        await withTaskCancellationHandler {
            // Fails only if the loop is gone, and the links with it.
            try? await over.futureResult.get()
        } onCancel: {
            over.succeed()
        }
    }
}
