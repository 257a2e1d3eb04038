import NIOCore
import Protocol
import Synchronization

/// Counts the messages that sessions lose, and reports them to the log and the application.
struct DropReporter {
    let shard: Shard

    /// The sessions that have lost messages within the last second.
    struct Recent {
        fileprivate var sessions: [Session] = []
    }

    /// Records QoS 1 or 2 messages that a session will not get. They are counted at once. Attributing them to the
    /// client takes more CPU time, so after the first discard that is done only once a second.
    func noteDiscarded(_ count: Int = 1, of session: Session, _ reason: DiscardReason) {
        guard count > 0 else { return }
        self.beginDrops(of: session)
        guard let pending: Int = session.occasional.drops?.discarded[reason] else {
            session.occasional.drops?.discarded[reason] = 0
            return self.report(discarded: count, of: session, reason)
        }
        session.occasional.drops?.discarded[reason] = pending + count
        self.discards.count(count, reason)
    }

    /// Records the queue of an ending session as discarded, except for its jobs (share group messages), which go to
    /// other members.
    func noteDiscardedQueue(of session: Session, _ reason: DiscardReason) {
        // Clients without persistent sessions commonly disconnect before they have acknowledged their last message.
        let inFlight: Int = session.state.expirySeconds == 0 ? 0 : session.state.queue.unfinishedCount
        guard session.state.queue.waitingCount + inFlight > 0 else { return }
        var count: Int = session.state.queue.entries.count {
            $0.share == 0 && $0.qos != .atMostOnce && $0.state != .done && $0.state != .awaitingComplete
        }
        if !Self.hasOnlyJobs(session) {
            count += session.state.queue.tail.count
        }
        self.report(discarded: count, of: session, reason)
    }

    /// Records the jobs of a session that has ended, if no member is left to take them.
    func noteDiscardedJobs(of session: Session) {
        let tail: Int = Self.hasOnlyJobs(session) ? session.state.queue.tail.count : 0
        self.report(
            discarded: session.state.queue.entries.count(where: { $0.isMovableJob }) + tail,
            of: session,
            .groupEnded
        )
    }

    /// Whether all the session's subscriptions are shared. Only then is its tail counted as jobs, because the tail is
    /// not read just to count it.
    private static func hasOnlyJobs(_ session: Session) -> Bool {
        !session.state.shares.isEmpty && session.state.subscriptions.keys.allSatisfy { $0.isShared }
    }

    func report(discarded count: Int, of session: Session, _ reason: DiscardReason) {
        guard count > 0 else { return }
        self.discards.count(count, reason)
        self.attribute(discarded: count, to: session, reason)
    }

    private func attribute(discarded count: Int, to session: Session, _ reason: DiscardReason) {
        guard count > 0 else { return }
        self.discards.add(count, for: session.clientID.text, reason, on: self.shard.eventLoop, self.shard.logger)
    }

    private var discards: DiscardLog { self.shard.shared.discards.withLock { $0 } }

    /// Reports the drops and discards that are still waiting for their timers. Call it when the shard stops.
    func flush() {
        self.reportDrops()
        self.discards.logSummary(self.shard.logger)
    }

    private static let dropsTime = TimeAmount.seconds(1)

    /// Records that messages for a client were dropped.
    func noteDropped(_ count: Int = 1, of session: Session, _ cause: DroppedMessages.Cause) {
        session.bridge?.countDropped(count)
        if self.shard.events.wants(.dropped) {
            self.shard.events.add(DroppedMessages(clientID: session.clientID.text, count: count, cause: cause))
        }
        self.beginDrops(of: session)
        session.occasional.drops?.add(count, cause)
        if cause == .queueFull { self.noteDiscarded(count, of: session, .queueFull) }
    }

    private func beginDrops(of session: Session) {
        guard session.occasional.drops == nil else { return }
        session.occasional.drops = RecentDrops()
        self.shard.recentDrops.sessions.append(session)
        guard self.shard.recentDrops.sessions.count == 1 else { return }
        let bound = NIOLoopBound(self.shard, eventLoop: self.shard.eventLoop)
        self.shard.eventLoop.scheduleTask(in: Self.dropsTime) { bound.value.drops.reportDrops() }
    }

    private func reportDrops() {
        let sessions = self.shard.recentDrops.sessions
        self.shard.recentDrops.sessions = []
        for session in sessions {
            let clientID = session.clientID.text
            for (reason, count) in session.occasional.drops?.discarded ?? [:] {
                self.attribute(discarded: count, to: session, reason)
            }
            for messages in session.occasional.drops.take()?.messages(for: clientID) ?? [] {
                self.shard.events.notify(.dropped(messages), of: clientID)
            }
        }
    }
}
