import NIOCore
import Protocol

/// Reports a subscriber to the other nodes, so that they can give it a replay when it returns.
extension Connection {
    func announce(_ subscriptions: [ReplayRound.Subscription], _ progress: ReplayProgress, of session: Session) {
        let before = progress.position.hasSubscribed ? progress.subscriber : nil
        progress.position.onSubscribed(now: self.shard.nowMilliseconds)
        progress.subscriber.subscribedAt = progress.position.subscribedAt
        if self.connect.isCleanStart || session.state.expirySeconds == 0 {
            let (user, host) = (
                session.state.userName?.text ?? "", self.remoteAddress?.ipAddress?.replacing("::ffff:", with: "") ?? ""
            )
            let kind = self.connect.assignedClientID == nil ? "named" : "anonymous"
            progress.subscriber.aliases += subscriptions.prefix(
                ReplaySubscriber.filtersMax - progress.subscriber.aliases.count
            ).map {
                ReplaySubscriber.hash(user, host, kind, String(decoding: $0.filter, as: UTF8.self))
            }
        }
        let subscriber = progress.subscriber
        guard subscriber != before, let time = subscriber.subscribedAt else { return }
        progress.replay.withTickets { $0.onSubscribed(subscriber, at: time) }
        progress.replay.onEvent(.changed(subscriber))
    }

    /// Records the offset of a message that is about to be appended to the send buffer.
    @inline(never)
    func noteSendingForReplay(_ id: MessageID, retain: Bool) {
        guard let progress = self.replay, progress.position.hasSubscribed else { return }
        let offset = self.progress.bytes &+ UInt64(self.backlog &+ self.outbound.pieceCount)
        // A retained message may be far older than those around it, and the next subscription gets it anyway.
        if progress.position.onSending(retain ? .absent : id, at: offset, now: self.shard.nowMilliseconds) {
            progress.position.onAcknowledged(through: self.unacknowledgedBytes.lowerBound)
        }
    }

    /// The offsets of the bytes that the client's TCP stack has not acknowledged. The overhead of TLS and WebSocket
    /// makes the range begin a little early.
    private var unacknowledgedBytes: Range<UInt64> {
        let written = self.progress.bytes
        let start = written - min(written, UInt64(self.linkState?.undelivered ?? 0))
        return start..<written + UInt64(self.backlog + self.outbound.pieceCount)
    }

    /// Leaves a `ReplayTicket` if the node, and not the client, has ended the connection.
    func endReplay(of session: Session) {
        guard let progress = self.replay.take(), let subscribedAt = progress.position.subscribedAt else { return }
        let now = self.shard.nowMilliseconds
        progress.onDelivered(exchange(&session.lastDelivered, with: .absent), now: now)
        session.followsReplay = false
        let held = self.stopReplays(progress, of: session)
        let isCutOff = self.hasLostVirtualAddress
        var subscriber = progress.subscriber
        if isCutOff || [.ended(.serverShuttingDown), .ended(.useAnotherServer)].contains(self.ending) {
            let queue = session.state.expirySeconds == 0 ? session.state.queue : nil
            subscriber.ticket = progress.position.ticket(
                unsent: [queue, self.retainedGate?.takeMessages(), held].compactMap(\.self),
                unacknowledged: self.unacknowledgedBytes,
                isOrderly: !isCutOff,
                now: now
            )
        }
        progress.replay.withTickets { $0.onEnded(subscriber, subscribedAt: subscribedAt, now: now) }
        progress.replay.onEvent(subscriber.isOpen ? .closed(subscriber.key) : .changed(subscriber))
    }
}
