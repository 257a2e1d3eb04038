import NIOCore
import Protocol

/// Limits of one client's connection.
extension Connection {
    // MARK: Connecting

    /// Counts the connection against the connection limits. If a limit is far exceeded, the connection is closed at
    /// once. Otherwise a client that exceeds a limit is refused after its CONNECT.
    func enter() {
        guard !self.isBridgeLink else { return }
        self.admission = AdmissionTicket(entering: self.shard.shared.admission, through: self.listener)
        guard self.admission?.limit == .accept else { return }
        self.shard.note(.accept, self.metadata)
        self.closeAfterSetup()
    }

    /// Closes a new connection once its channel has been set up, because the listener would otherwise report an error.
    func closeAfterSetup() {
        let bound = NIOLoopBound(self, eventLoop: self.shard.eventLoop)
        self.shard.eventLoop.execute { bound.value.close() }
    }

    /// Stops counting the connection, because its socket is closed.
    func leave() {
        self.admission.take()?.leave(self.shard.shared.admission, through: self.listener)
    }

    /// The limit, if any, that prevents this connection regardless of its user. Limits are checked first because they
    /// are cheaper than authentication.
    func limitReached(by connect: Connect) -> Limit? {
        if let limit = self.admission?.limit { return limit }
        if self.shard.limits.refusesClients, !self.resumesSession(connect) { return .memory }
        let address: SocketAddress? = self.remoteAddress
        if self.admission?.enter(self.shard.shared.admission, from: address) == false { return .addressConnections }
        guard let topic = connect.will?.topic else { return nil }
        return self.shard.isWithinLimits(topic: topic.utf8) ? nil : .topic
    }

    /// Whether the client is resuming a session on this node. Such a client frees memory by draining its queue.
    private func resumesSession(_ connect: Connect) -> Bool {
        !connect.cleanStart && self.shard.shared.directory.location(of: ClientID(text: connect.clientIdentifier)) != nil
    }

    /// Sends CONNACK with the limit's reason code, or the nearest MQTT 3 return code, and closes the connection.
    ///
    /// - Parameter connect: the client's CONNECT packet, if authentication has not begun yet.
    func refuse(_ limit: Limit, of connect: Connect? = nil) {
        self.shard.statistics.connectionsRefused += 1
        self.noteRefused(limit.reason, connect)
        self.shard.note(limit, self.metadata)
        self.append { ShortPackets.writeConnAck(limit.reason, sessionPresent: false, version: self.version, into: &$0) }
        self.closeAfterFlush()
    }

    // MARK: Publishing

    /// Charges a read to the client's rate limits, and pauses reading if the client has exceeded them.
    func holdRate(bytes: Int, messages: UInt64) {
        guard let rate = self.rate else { return }
        let delay = rate.spend(messages: Int(messages), bytes: bytes, now: self.shard.now)
        guard delay > .zero, !self.isStalled else { return }
        self.shard.note(.messageRate, self.metadata)
        self.stall(.rate, for: delay)
    }

    // MARK: Receiving

    /// Whether a message may be added although the send buffer has reached its limit. That is allowed if only a memory
    /// shortage has lowered the limit and the client keeps up, or if older messages can be dropped.
    func hasRoom(for size: Int) -> Bool {
        let configuration = self.shard.configuration
        if self.isWritable, self.backlog + size <= configuration.maximumQueuedBytes { return true }
        switch configuration.queueFullPolicy {
        case .dropNewest: break
        case .dropOldest:
            // Drop an eighth at a time, so that not every message costs a search.
            self.shed(keepBytes: max(0, self.shard.limits.queuedBytesMax / 8 * 7 - size))
            if self.backlog + size <= self.shard.limits.queuedBytesMax { return true }
        case .disconnect:
            if self.shard.limits.memoryLevel == 0 { self.markForDisconnect() }
        }
        self.shard.statistics.droppedSlowConsumer += 1
        self.noteDropped(.slow)
        self.logDrop("its send buffer is full (setting: --max-queued-bytes)")
        return false
    }

    /// Applies the configured message and byte rates, starting with a full burst.
    func resetRate() {
        self.rate = self.isBridgeLink ? nil : ClientRate(self.shard.configuration, now: self.shard.now)
    }

    /// Counts messages for this client that were dropped.
    func noteDropped(_ cause: DroppedMessages.Cause, _ count: Int = 1) {
        self.traffic.droppedMessages &+= UInt64(count)
        if let session = self.session { self.shard.drops.noteDropped(count, of: session, cause) }
    }

    /// Disconnects the client after the current publish, because its queue is full.
    func markForDisconnect() {
        guard !self.isBridgeLink, self.core.markForDisconnect() else { return }
        self.shard.note(.queue, self.metadata)
        let bound = NIOLoopBound(self, eventLoop: self.shard.eventLoop)
        self.shard.eventLoop.execute {
            bound.value.shard.beginTick()
            bound.value.disconnect(.quotaExceeded)
        }
    }

    /// Drops QoS 0 messages that wait in the connection, the oldest first.
    func shed(keepBytes: Int) {
        let count = self.outbound.shed(keepBytes: keepBytes, version: self.version)
        guard count > 0 else { return }
        self.shard.statistics.droppedSlowConsumer += UInt64(count)
        self.noteDropped(.slow, count)
        self.logDrop("its send buffer is full (setting: --max-queued-bytes)")
    }
}
