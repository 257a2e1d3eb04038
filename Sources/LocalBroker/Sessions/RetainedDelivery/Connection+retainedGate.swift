import NIOCore
import Protocol

/// Keeps live messages behind the retained messages of a new subscription.
extension Connection {
    private func requireGate(for session: Session) -> RetainedGate {
        let gate: RetainedGate = self.retainedGate ?? RetainedGate()
        self.retainedGate = gate
        session.mayBeReplaying = true
        return gate
    }

    /// Makes live messages wait for everything that is in the session's queue now.
    func closeGateBehindQueue(of session: Session) {
        guard session.state.queue.hasUnsent else { return }
        let count: Int = session.state.queue.waitingCount + session.state.queue.unfinishedCount
        self.requireGate(for: session).opensAt = self.progress.messages + UInt64(count)
    }

    /// Closes the gate if a resumed session has retained messages in its queue.
    func restoreGate(of session: Session) {
        guard !session.isBridge else { return }
        self.restoreWillGate(of: session)
        if session.state.retainedCredit.count > 0 || session.state.queue.entries.contains(where: { $0.retain }) {
            self.closeGateBehindQueue(of: session)
        }
    }

    // MARK: Before SUBACK

    /// Registers subscriptions whose SUBACK must wait. `endPending` must follow.
    ///
    /// - Returns: nil if they have no retained messages to wait for.
    func beginPending(_ change: SubscriptionChange, of session: Session) -> RouteVisibility? {
        guard !session.isBridge else { return nil }
        guard !change.retained.isEmpty, change.wantsStatus || !self.shard.shared.retained.isEmpty else { return nil }
        let routes: RouteVisibility = RouteVisibility()
        self.requireGate(for: session).add(RetainedGate.Pending(change: change, routes: routes))
        return routes
    }

    func endPending(_ change: SubscriptionChange, of session: Session) {
        guard let gate = self.retainedGate, let pending = gate.remove(change) else { return }
        if pending.pausesQueue, !gate.pausesQueue { session.window = self.connect.window }
    }

    /// Queues the retained messages that must precede a live message that is about to be queued.
    func queueRetained(before message: MessageView, for session: Session) {
        self.shard.queueRetained(for: session)
        guard let gate = self.retainedGate else { return }
        // Reading the store before publishers see the routes could miss an update.
        for pending in gate.pending where pending.routes.isPublished && pending.matches(message) {
            let change: SubscriptionChange = pending.change
            let waiting: Int = session.state.queue.waitingCount
            self.shard.expectRetained(change, of: session)
            change.retained.removeAll()
            self.shard.queueRetained(for: session)
            guard session.state.queue.waitingCount > waiting || !session.state.retained.isEmpty else { continue }
            // Some clients install their message handler only when SUBACK arrives.
            gate.pauseQueue(for: pending)
            session.window = 0
        }
    }

    // MARK: Holding and releasing

    private func isClosed(_ gate: RetainedGate, _ session: Session) -> Bool {
        !session.state.retained.isEmpty || (self.progress.messages < gate.opensAt && session.state.queue.hasUnsent)
            || gate.awaitsSubAck
    }

    /// - Returns: false if the caller must deliver the message now.
    func holdAtGate(
        _ message: MessageView,
        _ receiver: CrossShardBuffer.Receiver,
        retain: Bool,
        _ session: Session,
        _ context: inout PublishContext
    ) -> Bool {
        guard let gate = self.retainedGate, !gate.hasOverflowed else { return false }
        gate.awaitSubAck(for: message)
        guard !gate.isEmpty || self.isClosed(gate, session) else { return false }
        let countMax: Int = self.shard.configuration.maximumQueuedMessages
        let bytesMax: Int = self.shard.limits.queuedBytesMax
        // The gate holds at most half of each limit, so that the queue has room for the messages when they are
        // released.
        guard gate.reliableCount < countMax / 2, gate.byteCount + message.payload.count < bytesMax / 2 else {
            gate.hasOverflowed = true
            self.whileReplaying { self.releaseMessages(of: gate, to: session) }
            return false
        }
        gate.hold(message, qos: receiver.qos, retain: retain, subscriptionIdentifier: receiver.subscriptionIdentifier)
        if gate.slowsPublishers(self.progress, countMax: countMax, bytesMax: bytesMax, now: self.shard.now) {
            context.stall = .slowConsumer
        }
        return true
    }

    /// Closes the gate while retained messages remain, and releases its messages after the last one.
    func updateGate(of session: Session) {
        guard session.state.retained.isEmpty else {
            _ = self.requireGate(for: session)
            return
        }
        if let gate = self.retainedGate {
            guard !self.isClosed(gate, session) else { return }
            self.releaseMessages(of: gate, to: session)
            guard gate.pending.isEmpty else { return }
        }
        self.retainedGate = nil
        session.state.retainedCredit = RetainedCredit()
        session.mayBeReplaying = self.willGate != nil
    }

    private func releaseMessages(of gate: RetainedGate, to session: Session) {
        guard !gate.isEmpty else { return }
        let filter: ReadFilter? = gate.filter.take()
        var context = PublishContext()
        gate.takeMessages().forEachWaiting { entry, record in
            guard let message = MessageRecord.read(record), filter?.allows(message.topic) != false else { return }
            if entry.qos == .atMostOnce,
                self.holdBehindWills(message, retain: entry.retain, identifier: entry.subscriptionIdentifier, session)
            {
                return
            }
            if entry.qos == .atMostOnce, !self.delivery.queuesAtMostOnce(session) {
                return self.send(message, retain: entry.retain, subscriptionIdentifier: entry.subscriptionIdentifier)
            }
            self.delivery.beginMessage()
            self.delivery.enqueue(
                message,
                for: session,
                qos: entry.qos,
                retain: entry.retain,
                subscriptionIdentifier: entry.subscriptionIdentifier,
                &context
            )
        }
        self.delivery.beginMessage()
    }
}
