import NIOCore
import Protocol

/// Reports a subscriber to the other nodes, so that they can give it a replay when it returns.
extension Connection {
    func announce(_ subscriptions: [ReplayRound.Subscription], _ progress: ReplayProgress, of session: Session) {
        let before = progress.position.hasSubscribed ? progress.subscriber : nil
        progress.position.onSubscribed(now: self.shard.nowMilliseconds)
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
        if progress.subscriber != before { progress.replay.onEvent(.changed(progress.subscriber)) }
    }

    /// Leaves a `ReplayTicket` if the node, and not the client, has ended the connection.
    func endReplay(of session: Session) {
        guard let progress = self.replay.take(), progress.position.hasSubscribed else { return }
        let now = self.shard.nowMilliseconds
        progress.onDelivered(exchange(&session.lastDelivered, with: .absent), now: now)
        session.followsReplay = false
        let isCutOff = self.hasLostVirtualAddress
        guard isCutOff || [.ended(.serverShuttingDown), .ended(.useAnotherServer)].contains(self.ending) else {
            return progress.replay.onEvent(.closed(progress.subscriber.key))
        }
        let unsent = [session.state.expirySeconds == 0 ? session.state.queue : nil, self.retainedGate?.takeMessages()]
        var subscriber = progress.subscriber
        subscriber.ticket = progress.position.ticket(unsent: unsent.compactMap(\.self), isOrderly: !isCutOff, now: now)
        progress.replay.withTickets { $0.add(subscriber) }
        progress.replay.onEvent(.changed(subscriber))
    }
}
