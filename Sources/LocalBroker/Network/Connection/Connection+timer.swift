import Logging
import NIOCore
import Protocol

/// Timeouts: for CONNECT, for the keep alive, and for the client to read the reason of a disconnection.
extension Connection {
    /// Checks whether a timeout has expired.
    func onTimer() {
        let now = self.shard.now
        guard self.timer.onTimer(now: now, schedule: self.scheduleTimer) else { return }
        switch self.core.phase {
        case .awaitingConnect, .authenticating:
            self.shard.note(.connectTime, self.metadata)
            self.close()
        case .connecting:
            // In this phase the client is waiting for the broker, whose decisions have their own time limits.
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
        // The keep alive does not run while reading is paused.
        if self.isStalled || self.inbound.isWaitingForMemory { self.timer.lastPacket = now }
        switch self.core.checkIdle(since: self.timer.lastPacket, now: now) {
        case .isAllowed: self.scheduleIdleCheck()
        case .isDoubtful: self.check(at: now)
        case .isTooLong:
            self.log(.info, "disconnecting client: keep alive timeout")
            self.disconnect(.keepAliveTimeout)
        }
    }

    /// Schedules a check for when the client has been silent too long or its credentials expire.
    func scheduleIdleCheck() {
        var due = self.clientAccess?.expiry ?? .distantFuture
        if let limit = self.core.idleLimit { due = min(due, self.timer.lastPacket + limit) }
        guard due < .distantFuture else { return }
        self.check(at: due)
    }

    /// Lets the system detect a dead client that has no keep alive. Other clients are not probed, because one may sleep
    /// for longer than the system would wait.
    func enableTCPKeepAlive() {
        guard let channel = self.context?.channel, channel is any SocketOptionProvider else { return }
        // This fails only if the connection has ended.
        try? channel.syncOptions?.setOption(.socketOption(.so_keepalive), value: 1)
    }

    /// Schedules a check, in place of any that was scheduled before.
    func check(at due: NIODeadline) {
        self.timer.check(at: due, now: self.shard.now, schedule: self.scheduleTimer)
    }

    private func scheduleTimer(at time: NIODeadline) -> NIODeadline {
        self.shard.schedule(.connection(self.id), at: time)
    }
}
