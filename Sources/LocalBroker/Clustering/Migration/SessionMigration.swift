import NIOCore
import Protocol

/// Carries out one shard's part in migrating sessions between nodes. `MigrationCore` describes the protocol.
///
/// The state of a migration is in its session's `MigrationCutover`, so this is a value that the shard creates on demand
/// and never stores. The reference to the shard is strong: a pending callback keeps the shard alive.
///
/// Confined to the shard's event loop.
struct SessionMigration {
    let shard: Shard

    /// Gives a session its state from another shard or node. Messages that were queued here in the meantime follow the
    /// messages of that state.
    ///
    /// - Parameter keepsStoredWill: false if a client is connecting, which withdraws the session's delayed will.
    func adopt(_ state: SessionState, into session: Session, keepsStoredWill: Bool = false) {
        let early: SessionQueue = session.state.queue
        let epoch: UInt64 = session.state.epoch
        session.state = state
        if let record: WillStore.Record = state.occasional.offlineDeadlines?.storedWill {
            session.storedWill = record
            if !keepsStoredWill { self.shard.forgetWill(of: session) }
        }
        BridgeQueue(session, shard: self.shard)?.missedRetained.onArrived(state)
        self.shard.noteBridgeTransfer(of: session, isPending: false)
        session.mayBeReplaying = true
        session.state.epoch = max(epoch, state.epoch)
        if !state.subscriptions.isEmpty { session.lifecycle.onRouted() }
        // Messages that were routed to this session are newer than all that were queued elsewhere.
        self.shard.tails.appendEarly(early, to: session)
    }

    // MARK: Offline sessions

    /// The deadlines of a session that is leaving its slot. They take over the row of its delayed will, which must stay
    /// stored for as long as the session is: if the process ends during the migration, no other node may have the will.
    func offlineDeadlines(of session: Session) -> OfflineDeadlines {
        let will: StoredWill? = self.shard.wills.migratingWill(of: session)
        return OfflineDeadlines(
            endsAt: self.end(of: session),
            will: will,
            willDueAt: session.timers.willDue == .distantFuture ? 0 : self.time(of: session.timers.willDue),
            storedWill: will == nil ? nil : exchange(&session.storedWill, with: WillStore.Record())
        )
    }

    /// A session that never expires gets a nominal end, as if the longest expiry interval were a real one. The
    /// destination derives from it how long the client has been offline.
    private func end(of session: Session) -> UInt64? {
        guard session.timers.endDue == .distantFuture else { return self.time(of: session.timers.endDue) }
        guard session.state.expirySeconds == .max, session.disconnectedAt != 0 else { return nil }
        let now: UInt64 = self.shard.nowMilliseconds
        let absence: UInt64 = self.shard.shared.abandoned.outages.elapsed(since: session.disconnectedAt, now: now)
        return max(now, now + UInt64(UInt32.max) * 1_000 - absence)
    }

    /// Converts a deadline of the event loop's clock to the broker's clock (`nowMilliseconds`), rounding up.
    private func time(of due: NIODeadline) -> UInt64 {
        due > self.shard.now
            ? self.shard.nowMilliseconds + UInt64((due - self.shard.now).nanoseconds) / 1_000_000 + 1
            : self.shard.nowMilliseconds
    }

    func restoreWill(of deadlines: OfflineDeadlines, in session: Session) {
        guard let will: StoredWill = deadlines.will else { return }
        session.delayedWill = will
        session.timers.publishWill(
            at: self.shard.due(at: deadlines.willDueAt),
            postponedSeconds: session.state.willPostponedSeconds
        )
        self.shard.storeWill(will, of: session, dueAt: deadlines.willDueAt)
    }

    /// Keeps a session offline for its remaining lifetime, after a migration or a failed attempt at one.
    func keepOffline(_ session: Session) {
        if let provisional = session.state.provisional { session.state.epoch = provisional.sessionEpoch }
        guard let deadlines = session.state.occasional.offlineDeadlines.take() else {
            return self.shard.onDisconnected(session, will: nil)
        }
        let postponedSeconds: UInt64 = session.state.postponedEndSeconds
        guard session.state.expirySeconds > 0 || postponedSeconds > 0 else {
            // The session ends now, and the will's delay with it. [MQTT-3.1.2-8]
            session.delayedWill = deadlines.will
            return self.shard.onDisconnected(session, will: nil)
        }
        session.connection = nil
        session.timers.invalidate()
        let expires: Bool = session.state.expirySeconds != .max
        let expiry: UInt64 = (UInt64(session.state.expirySeconds) + (expires ? postponedSeconds : 0)) * 1_000
        let left: UInt64 =
            deadlines.endsAt.map { min(max($0, self.shard.nowMilliseconds) - self.shard.nowMilliseconds, expiry) }
            ?? expiry
        session.since = self.shard.wallTime(ago: expiry - left)
        self.shard.storeSession(
            session,
            disconnectedAt: self.shard.nowMilliseconds - min(expiry - left, self.shard.nowMilliseconds)
        )
        self.shard.storeConfirmation(of: session)
        self.restoreWill(of: deadlines, in: session)
        self.shard.tails.shrinkQueue(of: session)
        self.shard.setOfflineInGroups(session, true)
        if expires, let endsAt = deadlines.endsAt { session.timers.end(at: self.shard.due(at: endsAt)) }
        self.shard.scheduleTimer(of: session)
    }
}

@available(*, unavailable)
extension SessionMigration: Sendable {}
