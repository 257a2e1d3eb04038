import Logging
import NIOCore
import Protocol

/// Time limits: for CONNECT, between packets, and to read why the connection is closed.
extension Connection {
    /// Checks whether a time limit is over.
    func onTimer() {
        let now = self.shard.now
        // Ignore a timer that was replaced by an earlier one.
        guard now >= self.timerDue else { return }
        self.timerDue = .distantPast
        guard now >= self.checkDue else {
            self.check(at: self.checkDue)
            return
        }
        switch self.core.phase {
        case .awaitingConnect, .authenticating:
            self.shard.note(.connectTime, self.metadata)
            self.close()
        case .connecting:
            // The client waits for the broker here, and each decision has its own time limit.
            self.check(at: now + .seconds(1))
        case .connected: self.checkConnected(now)
        case .closed: self.close()
        }
    }

    private func checkConnected(_ now: NIODeadline) {
        if let access = self.clientAccess, now >= access.expiry {
            self.endForAccess(.notAuthorized, "its credentials have expired")
            return
        }
        // Silence counts only while the client is read from.
        if self.isStalled { self.lastRead = now }
        switch self.core.checkSilence(since: self.lastRead, now: now) {
        case .isAllowed: self.scheduleSilenceCheck()
        case .isDoubtful: self.check(at: now)
        case .isTooLong:
            self.log(.info, "disconnecting client: keep alive timeout")
            self.disconnect(.keepAliveTimeout)
        }
    }

    /// Schedules a check for when the client has been silent too long or its credentials expire.
    func scheduleSilenceCheck() {
        var due = self.clientAccess?.expiry ?? .distantFuture
        if let limit = self.core.silenceLimit { due = min(due, self.lastRead + limit) }
        guard due < .distantFuture else { return }
        self.check(at: due)
    }

    /// Schedules a check, in place of any that was scheduled before.
    func check(at due: NIODeadline) {
        self.checkDue = due
        let now = self.shard.now
        // If the timer is due earlier, it will schedule this check again.
        guard self.timerDue <= now || self.timerDue > due else { return }
        self.timerDue = self.shard.schedule(
            .connection(self.id),
            at: self.timerReach.next(until: due, now: now)
        )
    }
}
