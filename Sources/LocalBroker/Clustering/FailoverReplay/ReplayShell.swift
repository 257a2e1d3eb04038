import NIOCore
import Protocol
import Synchronization

/// Begins and ends the rounds that give a client the messages that its previous connection missed.
struct ReplayShell {
    let connection: Connection
    let progress: ReplayProgress

    var shard: Shard { self.connection.shard }

    /// Begins to follow a connection's subscriptions, and gives a resumed session its replay.
    static func begin(on connection: Connection, for session: Session) {
        guard let replay = connection.delivery.recorder?.replay, !connection.isBridgeLink else { return }
        let subscriber = ReplaySubscriber(
            key: ReplaySubscriber.Key(process: replay.process, connection: connection.number),
            identity: ReplaySubscriber.hash(session.state.userName?.text ?? "", session.clientID.text)
        )
        let progress = ReplayProgress(subscriber, replay: replay, now: connection.shard.nowMilliseconds)
        connection.replayProgress = progress
        let resumed = session.state.subscriptions.map {
            ReplayRound.Subscription(filter: $0.key.bytes, options: $0.value.options, identifier: $0.value.identifier)
        }
        let shell = ReplayShell(connection: connection, progress: progress)
        guard let round = shell.beginRound(resumed, isResumed: true, of: session) else { return }
        shell.shard.whenPeersKnowRoutes { shell.request(round) { _ in } }
    }

    /// - Returns: a round that must be passed to `request`; nil if there is nothing to replay.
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
        let subscriptions = all.filter { self.progress.replay.overlaps($0.filter) }
        guard !subscriptions.isEmpty else { return nil }
        let now = self.shard.nowMilliseconds
        self.announce(subscriptions, of: session)
        self.progress.onDelivered(exchange(&session.lastDelivered, with: .absent), now: now)
        session.followsReplay = true
        guard self.progress.acceptsRounds(now: now) else { return nil }
        let round = ReplayRound(isResumed: isResumed)
        let added = self.progress.add(subscriptions, to: round)
        // A resumed session that queues QoS 0 messages needs no replay, because its queue already has them.
        guard !isResumed || !self.shard.limits.queuesAtMostOnce else { return nil }
        let mayHaveTicket =
            self.progress.hasTicket || self.progress.replay.mayHaveTicket(for: self.progress.subscriber, now: now)
        guard self.progress.isPending || mayHaveTicket && !added.isEmpty else { return nil }
        self.progress.begin(round, for: added)
        return round
    }

    /// Requests the round's cursor, and begins to send its messages. All nodes must already know its routes, so that
    /// every message is either replayed or delivered live.
    ///
    /// - Parameter acknowledge: runs before any replayed message is sent. It gets the topics whose retained values are
    ///   part of the replay.
    func request(_ round: ReplayRound, acknowledge: @escaping (ReplayedValues) -> Void) {
        guard self.connection.replayProgress === self.progress else { return }
        let finish = NIOLoopBound<(FailoverReplay.Grant?) -> Void>(
            { self.onGrant($0, for: round, acknowledge: acknowledge) },
            eventLoop: self.shard.eventLoop
        )
        let (shared, mailbox) = (self.shard.shared, self.shard.shared.mailboxes[self.shard.index])
        // The mark and the stored data change while the node runs.
        self.progress.replay.fitBudget(to: shared.replayBytes)
        let query = ReplayQuery(
            subscriptions: round.pending ?? [],
            isOnlyAtMostOnce: round.isResumed,
            time: self.shard.nowMilliseconds,
            wallTime: self.shard.wallMilliseconds,
            value: { shared.retained.entry(topic: $0) }
        )
        let request = FailoverReplay.Request(subscriber: self.progress.subscriber, query: query) { grant in
            mailbox.post(.command { _ in finish.value(grant) })
        }
        self.progress.replay.onEvent(.request(request))
    }

    /// Ends the replays of a connection that is closing.
    ///
    /// - Returns: the waiting live messages that were not replayed. None of them needs to be stored.
    func stopReplays(of session: Session) -> SessionQueue {
        self.abandonReplays(of: session)
        self.progress.queuedCopies = nil
        var unsent = SessionQueue()
        self.progress.takeHeld().forEachWaiting { entry, record in
            guard let message = MessageRecord.read(record),
                !self.progress.matches(message.topic).contains(where: { $0.hasReplayed(message, at: entry.qos) })
            else { return }
            unsent.append(message, SendOptions(qos: entry.qos, retain: entry.retain))
        }
        return unsent
    }

    private func onGrant(_ grant: FailoverReplay.Grant?, for round: ReplayRound, acknowledge: (ReplayedValues) -> Void)
    {
        guard let session = self.connection.session, self.connection.replayProgress === self.progress else { return }
        let cursor = round.isPending && self.shard.limits.memoryLevel == 0 ? grant?.cursor : nil
        if let grant {
            self.progress.hasTicket = true
            if cursor == nil || !grant.isComplete { self.noteIncompleteReplay() }
        }
        self.progress.onGranted(cursor, for: round, now: self.shard.nowMilliseconds)
        session.mayBeReplaying = true
        self.connection.whileReplaying {
            acknowledge(cursor?.values ?? ReplayedValues())
            // From SUBACK on, the session is owed its live messages, so they cannot stay in memory only.
            guard self.connection.session === session, self.progress.holdsMessagesToStore else { return }
            self.queueReplays(for: session)
            self.releaseHeldMessages(to: session)
        }
        self.connection.pump()
        self.watchReplay()
    }
}

extension Shard {
    fileprivate func whenPeersKnowRoutes(_ body: @escaping () -> Void) {
        guard let observer = self.shared.observer.withLock({ $0 }) else { return body() }
        let (bound, mailbox) = (NIOLoopBound(body, eventLoop: self.eventLoop), self.shared.mailboxes[self.index])
        observer.whenPeersKnow(isPersistent: false) { _ in mailbox.post(.command { _ in bound.value() }) }
    }
}
