import NIOCore
import Protocol
import Synchronization

/// Reports a subscriber to the other nodes, and gives it the messages that its previous connection missed.
extension Connection {
    func beginReplay(for session: Session) {
        guard let replay = self.delivery.recorder?.replay, !self.isBridgeLink else { return }
        let subscriber = ReplaySubscriber(
            key: ReplaySubscriber.Key(process: replay.process, connection: self.number),
            identity: ReplaySubscriber.hash(session.state.userName?.text ?? "", session.clientID.text)
        )
        self.replay = ReplayProgress(subscriber, replay: replay, now: self.shard.nowMilliseconds)
        let resumed = session.state.subscriptions.map {
            ReplayRound.Subscription(filter: $0.key.bytes, options: $0.value.options, identifier: $0.value.identifier)
        }
        guard let round = self.beginRound(resumed, isResumed: true, of: session) else { return }
        self.shard.whenPeersKnowRoutes { self.request(round) { _ in } }
    }

    /// - Returns: a round that holds live messages until `request` has ended it; nil if there is nothing to replay.
    func beginRound(for change: SubscriptionChange, of session: Session) -> ReplayRound? {
        let retained = Set(change.retained)
        let subscriptions = change.operations.enumerated().compactMap { index, operation -> ReplayRound.Subscription? in
            guard case .subscribe(let filter, let route) = operation else { return nil }
            return ReplayRound.Subscription(
                filter: filter,
                options: route.options,
                identifier: route.subscriptionIdentifier,
                wantsRetained: retained.contains(index)
            )
        }
        return self.beginRound(subscriptions, isResumed: false, of: session)
    }

    private func beginRound(_ all: [ReplayRound.Subscription], isResumed: Bool, of session: Session) -> ReplayRound? {
        guard let progress = self.replay else { return nil }
        let subscriptions = all.filter { progress.replay.overlaps($0.filter) }
        guard !subscriptions.isEmpty else { return nil }
        let now = self.shard.nowMilliseconds
        self.announce(subscriptions, progress, of: session)
        progress.onDelivered(exchange(&session.lastDelivered, with: .absent), now: now)
        session.followsReplay = true
        guard progress.acceptsRounds(now: now) else { return nil }
        // A resumed session that queues QoS 0 messages needs no replay, because its queue already has them.
        let isPending =
            !(isResumed && self.shard.limits.queuesAtMostOnce)
            && (progress.hasTicket || progress.isPending
                || progress.replay.mayHaveTicket(for: progress.subscriber, now: now))
        let round = ReplayRound(subscriptions, isResumed: isResumed, isPending: isPending)
        progress.add(round)
        return isPending ? round : nil
    }

    /// Fetches and queues the round's messages. All nodes must already know its routes, so that every message is either
    /// replayed or delivered live.
    ///
    /// - Parameter acknowledge: runs before any replayed message is sent. It gets the topics whose retained values are
    ///   part of the replay.
    func request(_ round: ReplayRound, acknowledge: @escaping (Set<[UInt8]>) -> Void) {
        guard let progress = self.replay else { return }
        let finish = NIOLoopBound<(FailoverReplay.Grant?) -> Void>(
            { self.end(round, with: $0, acknowledge: acknowledge) },
            eventLoop: self.shard.eventLoop
        )
        let mailbox = self.shard.shared.mailboxes[self.shard.index]
        let request = FailoverReplay.Request(subscriber: progress.subscriber) { grant in
            mailbox.post(.command { _ in finish.value(grant) })
        }
        progress.replay.onEvent(.request(request))
    }

    private func end(_ round: ReplayRound, with grant: FailoverReplay.Grant?, acknowledge: (Set<[UInt8]>) -> Void) {
        guard let session = self.session, let progress = self.replay else { return }
        var assembly = ReplayAssembly(round, progress: progress, session: session, shard: self.shard)
        let held = round.held.take()
        if let grant {
            progress.hasTicket = true
            if held != nil { assembly.add(grant) }
            if held == nil || !assembly.isComplete, !exchange(&progress.hasCountedOverflow, with: true) {
                self.shard.note(.failoverReplay, self.metadata)
            }
        }
        assembly.add(held: held ?? SessionQueue())
        progress.onRoundEnded(now: self.shard.nowMilliseconds)
        let messages = assembly.finish()
        self.delivery.beginMessage()
        // The retained messages of other topics are sent after the replay, because finishing them releases the live
        // messages.
        self.whileReplaying { acknowledge(assembly.retainedTopics) }
        guard self.session === session else { return }
        if !messages.isEmpty {
            self.shard.appendAndStore(messages, to: session)
            self.closeGateBehindQueue(of: session)
        }
        self.pump()
    }

    /// Holds a live message until the replay of its topic is queued, or drops it if it was replayed.
    ///
    /// - Returns: false if the caller must deliver the message.
    @inline(never)
    func interceptForReplay(
        _ message: MessageView,
        _ receiver: CrossShardBuffer.Receiver,
        retain: Bool,
        _ session: Session
    ) -> Bool {
        guard let progress = self.replay, receiver.share == 0 else { return false }
        let now = self.shard.nowMilliseconds
        guard progress.checksMessages(now: now) else {
            if message.id.isPresent {
                progress.onDelivered(exchange(&session.lastDelivered, with: message.id), now: now)
            }
            return false
        }
        if let round = progress.round(for: message.topic), receiver.qos == .atMostOnce || !round.isResumed {
            if round.hasReplayed(message.id) { return true }
            if let (count, bytes) = round.held.map({ ($0.waitingCount, $0.byteCount) }) {
                round.held?.append(
                    message,
                    qos: receiver.qos,
                    retain: retain,
                    subscriptionIdentifier: receiver.subscriptionIdentifier
                )
                // If too many live messages are being held, abandon the replay so that they can be delivered.
                if count >= self.shard.configuration.maximumQueuedMessages / 4
                    || bytes >= self.shard.limits.queuedBytesMax / 4
                {
                    self.end(round, with: nil) { _ in }
                }
                return true
            }
        }
        progress.onDelivered(message.id, now: now)
        return false
    }
}

extension Shard {
    fileprivate func whenPeersKnowRoutes(_ body: @escaping () -> Void) {
        guard let observer = self.shared.observer.withLock({ $0 }) else { return body() }
        let (bound, mailbox) = (NIOLoopBound(body, eventLoop: self.eventLoop), self.shared.mailboxes[self.index])
        observer.whenPeersKnow(isPersistent: false) { _ in mailbox.post(.command { _ in bound.value() }) }
    }
}
