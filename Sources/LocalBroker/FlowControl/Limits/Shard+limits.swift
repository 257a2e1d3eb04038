import Logging
import NIOCore
import Protocol
import Synchronization

/// What a shard does when limits are reached.
extension Shard {
    // MARK: Topics

    /// Whether a topic name or filter is short enough, in bytes and levels.
    func isWithinLimits(topic: some Collection<UInt8>) -> Bool {
        let length = topic.count
        guard length > self.limits.uncheckedTopicBytes else { return true }
        // A mount point can make a topic longer than MQTT allows.
        guard length <= min(self.configuration.maximumTopicLength, Int(UInt16.max)) else { return false }
        let levels = topic.reduce(1) { $1 == UInt8(ascii: "/") ? $0 + 1 : $0 }
        return levels <= self.configuration.maximumTopicLevels
    }

    // MARK: Sessions

    /// Whether an authenticated client may have a session now. If not, this call has already refused the client.
    func allowsConnect(of connection: Connection, _ request: SessionRequest) -> Bool {
        if connection.isBridgeLink { return true }
        guard !request.clientID.isReserved else {
            connection.refuse(
                .clientIdentifierNotValid,
                "client refused: client IDs that begin with $bridge/ are reserved"
            )
            return false
        }
        guard !self.shared.temporaryBans.withLock({ $0.contains(request.clientID, now: self.now) }) else {
            connection.refuse(.banned, "client refused: temporarily banned", .info)
            return false
        }
        let client = FlapDetector.Client(id: request.clientID, userName: request.userName.map { UserName($0) })
        let isAllowed = self.shared.flapping.withLock { detector in
            detector?.allowsConnect(of: client, now: self.now) ?? true
        }
        if !isAllowed { connection.refuse(.flapping) }
        return isAllowed
    }

    /// Above the session limit, ends an abandoned session. Refuses the client of a new persistent session if there is
    /// none, or if memory is short.
    func limitSessions(_ connection: Connection, _ request: inout SessionRequest) {
        guard !connection.isBridgeLink, request.expirySeconds > 0, connection.isOpen else { return }
        // The count already includes the new session.
        let sessions: LimitUsage = self.shared.sessionUsage(configuredLimit: self.configuration.maximumSessions)
        if sessions.used > sessions.limit, !self.shared.abandoned.requestSession(now: self.nowMilliseconds) {
            connection.refuse(.sessions)
        } else if self.shared.refusesSessionsForMemory.load(ordering: .relaxed) {
            connection.refuse(.memory)
        } else {
            return
        }
        request.expirySeconds = 0
    }

    // MARK: Memory

    func onMemory(level: Int, refusesClients: Bool) {
        let wasCalm: Bool = self.limits.memoryLevel == 0
        let isWorse = level > self.limits.memoryLevel
        self.limits.setMemory(level: level, refusesClients: refusesClients)
        guard isWorse else { return }
        if wasCalm { self.tails.spillOfflineQueues() }
        let isShedding = !self.connectionsToShed.isEmpty
        self.connectionsToShed = self.connections.values.filter { $0.backlog > self.limits.queuedBytesMax }
        if !isShedding { self.shedSome() }
    }

    /// Sheds the backlogs of a few connections at a time, so that the loop is not blocked.
    private func shedSome() {
        self.beginTick()
        let end = self.turnEnd()
        while self.limits.memoryLevel > 0, let connection = self.connectionsToShed.popLast() {
            guard connection.isOpen, connection.backlog > self.limits.queuedBytesMax else { continue }
            connection.shed(keepBytes: self.limits.queuedBytesMax)
            if self.eventLoop.now >= end { break }
        }
        guard self.limits.memoryLevel > 0, !self.connectionsToShed.isEmpty else {
            self.connectionsToShed = []
            return
        }
        let bound = NIOLoopBound(self, eventLoop: self.eventLoop)
        // Pause, as a loop reads its sockets only when no task is ready.
        self.eventLoop.scheduleTask(in: .microseconds(50)) { bound.value.shedSome() }
    }
}
