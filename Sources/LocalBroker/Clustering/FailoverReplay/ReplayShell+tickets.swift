import NIOCore
import Protocol

/// Reports a subscriber to the other nodes, so that they can give it a replay when it returns.
extension ReplayShell {
    func announce(_ subscriptions: [ReplayRound.Subscription], of session: Session) {
        let before = self.progress.position.hasSubscribed ? self.progress.subscriber : nil
        self.progress.position.onSubscribed(now: self.shard.nowMilliseconds)
        self.progress.subscriber.subscribedAt = self.progress.position.subscribedAt
        if self.connection.connect.isCleanStart || session.state.expirySeconds == 0 {
            let (user, host) = (
                session.state.userName?.text ?? "",
                self.connection.remoteAddress?.ipAddress?.replacing("::ffff:", with: "") ?? ""
            )
            let kind = self.connection.connect.assignedClientID == nil ? "named" : "anonymous"
            self.progress.subscriber.aliases += subscriptions.prefix(
                ReplaySubscriber.filtersMax - self.progress.subscriber.aliases.count
            ).map {
                ReplaySubscriber.hash(user, host, kind, String(decoding: $0.filter, as: UTF8.self))
            }
        }
        let subscriber = self.progress.subscriber
        guard subscriber != before, let time = subscriber.subscribedAt else { return }
        self.progress.replay.withTickets { $0.onSubscribed(subscriber, at: time) }
        self.progress.replay.onEvent(.changed(subscriber))
    }

    /// Records the offset of a message that is about to be appended to the send buffer.
    @inline(never)
    func noteSending(_ id: MessageID, retain: Bool) {
        guard self.progress.position.hasSubscribed else { return }
        let offset =
            self.connection.progress.bytes &+ UInt64(self.connection.backlog &+ self.connection.outbound.pieceCount)
        // A retained message may be far older than those around it, and the next subscription gets it anyway.
        if self.progress.position.onSending(retain ? .absent : id, at: offset, now: self.shard.nowMilliseconds) {
            self.progress.position.onAcknowledged(through: self.unacknowledgedBytes.lowerBound)
        }
    }

    /// The offsets of the bytes that the client's TCP stack has not acknowledged. The overhead of TLS and WebSocket
    /// makes the range begin a little early.
    private var unacknowledgedBytes: Range<UInt64> {
        let written = self.connection.progress.bytes
        let start = written - min(written, UInt64(self.connection.linkState?.undelivered ?? 0))
        return start..<written + UInt64(self.connection.backlog + self.connection.outbound.pieceCount)
    }

    /// Leaves a `ReplayTicket` if the node, and not the client, has ended the connection.
    func end(of session: Session) {
        self.connection.replayProgress = nil
        guard let subscribedAt = self.progress.position.subscribedAt else { return }
        let now = self.shard.nowMilliseconds
        self.progress.onDelivered(exchange(&session.lastDelivered, with: .absent), now: now)
        session.followsReplay = false
        let held = self.stopReplays(of: session)
        let isCutOff = self.connection.hasLostVirtualAddress
        var subscriber = self.progress.subscriber
        if isCutOff || [.ended(.serverShuttingDown), .ended(.useAnotherServer)].contains(self.connection.ending) {
            let queue = session.state.expirySeconds == 0 ? session.state.queue : nil
            subscriber.ticket = self.progress.position.ticket(
                queues: [queue, self.connection.retainedGate?.takeMessages(), held].compactMap(\.self),
                unacknowledged: self.unacknowledgedBytes,
                isOrderly: !isCutOff,
                now: now
            )
        }
        self.progress.replay.withTickets { $0.onEnded(subscriber, subscribedAt: subscribedAt, now: now) }
        self.progress.replay.onEvent(subscriber.isOpen ? .closed(subscriber.key) : .changed(subscriber))
    }
}
