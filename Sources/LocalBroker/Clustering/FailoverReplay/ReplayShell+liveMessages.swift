import NIOCore
import Protocol

/// Joins live messages to a replay, in order and without duplicates. `ReplaySnapshot` has the overview.
extension ReplayShell {
    /// Holds a live message until the replays have ended, or removes the subscriptions that got it from a replay.
    ///
    /// - Returns: false if the caller must deliver the message.
    @inline(never)
    func intercept(_ message: MessageView, _ options: SendOptions, _ session: Session) -> Bool {
        guard options.share == 0 else { return false }
        let now = self.shard.nowMilliseconds
        guard self.progress.checksMessages(now: now) else {
            if message.id.isPresent {
                self.progress.onDelivered(exchange(&session.lastDelivered, with: message.id), now: now)
            }
            return false
        }
        let matches = self.progress.matches(message.topic)
        if self.holdForReplay(message, options, matches, session) { return true }
        guard matches.contains(where: { $0.hasReplayed(message, at: options.qos) }) else {
            self.progress.onDelivered(message.id, now: now)
            return false
        }
        self.deliverUnreplayed(message, options, matches, session)
        return true
    }

    /// Delivers the live messages that have waited. Those that must wait for another round are held again.
    func releaseHeldMessages(to session: Session) {
        guard !self.progress.held.isEmpty else { return }
        self.progress.takeHeld().forEachWaiting { entry, record in
            // The client's permissions may have changed meanwhile.
            guard let message = MessageRecord.read(record), self.shard.mayRead(message.topic, session) else { return }
            let matches = self.progress.matches(message.topic)
            if self.holdForReplay(message, entry.options, matches, session) { return }
            self.progress.onDelivered(message.id, now: self.shard.nowMilliseconds)
            self.deliverUnreplayed(message, entry.options, matches, session)
        }
    }

    /// Whether a message with this QoS must be stored, and survive the connection.
    func mustStore(_ qos: QoS, for session: Session) -> Bool {
        qos != .atMostOnce && (session.state.expirySeconds > 0 || session.state.storedNumber != 0)
    }

    /// - Returns: false if the message must be delivered now. The messages that precede it have then been delivered.
    private func holdForReplay(
        _ message: MessageView,
        _ options: SendOptions,
        _ matches: [ReplaySubscriptions.Match],
        _ session: Session
    ) -> Bool {
        guard self.progress.isActive || !self.progress.held.isEmpty else { return false }
        let pending = matches.filter { $0.isReplayed && $0.round.isPending && $0.round.covers(options.qos) }
        let mustStore = self.mustStore(options.qos, for: session)
        // A subscription is owed no message before its SUBACK, so until then even one that must be stored can wait.
        let mayWait = !mustStore || !matches.isEmpty && matches.allSatisfy { $0.round.isPending && !$0.round.isResumed }
        if mayWait {
            guard !pending.isEmpty || !self.progress.sending.isEmpty || !self.progress.held.isEmpty else {
                return false
            }
            if self.progress.held.waitingCount < self.shard.configuration.maximumQueuedMessages / 4,
                self.progress.held.byteCount < self.shard.limits.queuedBytesMax / 4,
                self.progress.hold(message, options, mustStore: mustStore)
            {
                return true
            }
        }
        // A replay that has not begun cannot precede the message any more.
        let mustAbandon = mayWait || !pending.isEmpty
        guard mustAbandon || self.progress.sending.contains(where: { !$0.isResumed }) else { return false }
        let wasReplaying = exchange(&self.connection.isReplaying, with: true)
        defer { self.connection.isReplaying = wasReplaying }
        if !mayWait { self.queueReplays(for: session) }
        if mustAbandon { self.abandonReplays(of: session) }
        if !self.progress.isActive { self.releaseHeldMessages(to: session) }
        if !self.connection.isDirty { self.shard.markDirty(self.connection) }
        return false
    }

    /// Delivers a live message to the subscriptions that did not get it from a replay.
    private func deliverUnreplayed(
        _ message: MessageView,
        _ options: SendOptions,
        _ matches: [ReplaySubscriptions.Match],
        _ session: Session
    ) {
        var (message, copy) = (message, ReplayReceiver(qos: options.qos, retain: options.retain))
        copy.takeIdentifiers(first: options.subscriptionIdentifier, from: &message)
        if matches.contains(where: { $0.hasReplayed(message, at: options.qos) }) {
            let remaining = matches.filter { $0.isReplayed && !$0.hasReplayed(message, at: options.qos) }
                .map(\.subscription.identifier)
            copy.identifiers.removeAll { !remaining.contains($0) }
            guard !copy.identifiers.isEmpty || remaining.contains(0) else { return }
            // The session must not drop this copy as a duplicate of the replayed one.
            message.id = .absent
        }
        // This call may interrupt a publish, whose other receivers must not get the encodings cached for this copy.
        self.connection.delivery.beginMessage()
        defer { self.connection.delivery.beginMessage() }
        copy.withIdentifiers(message) { self.deliverLive($0, $1, session) }
    }

    /// Continues the delivery that `intercept` has interrupted.
    private func deliverLive(_ message: MessageView, _ options: SendOptions, _ session: Session) {
        var context = PublishContext()
        if self.mustStore(options.qos, for: session) {
            self.connection.retained.queueRetained(before: message, for: session)
        } else if self.connection.retained.hold(message, options, session, &context) {
            return
        }
        self.connection.wills.deliver(message, options, session, &context)
    }
}
