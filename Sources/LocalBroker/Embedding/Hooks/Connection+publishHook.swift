import Logging
import NIOCore
import Protocol

/// Passes messages to the application's publish hook.
///
/// The messages of one socket read are collected, and a task calls the hook for each in turn. The client's later
/// packets wait meanwhile. This preserves the order of packets, and costs one thread switch per read.
extension Connection {
    /// The result of checking a message before it is routed.
    enum Permission {
        /// The message is published.
        case passes
        /// The packet is handled again later.
        case waits
        /// The message was refused, or the hook has taken it over.
        case isTaken
    }

    /// How long to wait before checking again whether the publisher may continue.
    private static let pauseTime = TimeAmount.milliseconds(1)
    private static let pauseTimeMax: TimeAmount = .milliseconds(128)

    /// Passes a message that the ACL allows to the publish hook, if the hook covers its topic.
    @inline(__always)
    func review(
        _ message: MessageView,
        _ packet: PublishedPacket,
        _ session: Session,
        _ hooks: ClientHooks,
        _ access: ClientAccess
    ) -> Permission {
        let isIntercepted = self.delivery.hookTopics.contains(message.topic)
        guard isIntercepted || hooks.review != nil else { return .passes }
        if case .immediate(let body)? = hooks.publish?.form { return self.evaluate(message, packet, session, body) }
        return self.collect(message, packet, session, hooks, access, isIntercepted: isIntercepted)
    }

    /// Whether the packet retransmits a QoS 2 message that the hook has already seen, or exceeds the receive maximum,
    /// which ends the connection anyway.
    private func bypassesHook(_ packet: PublishedPacket, _ session: Session, open: Int = 0) -> Bool {
        guard packet.qos == .exactlyOnce else { return false }
        return session.state.received.contains(packet.packetID)
            || session.state.received.count + open >= self.connect.receivedLimit
    }

    // MARK: Hooks that decide at once

    private func evaluate(
        _ message: MessageView,
        _ packet: PublishedPacket,
        _ session: Session,
        _ body: (inout Message, ClientInfo) throws -> PublishVerdict
    ) -> Permission {
        guard !self.bypassesHook(packet, session) else { return .passes }
        let arrival = self.shard.nowMilliseconds
        let outcome: HookSeries<HookDecision>.Outcome
        do {
            let original = try HookDecision.message(message, arrival: arrival)
            var changed = original
            let verdict = try body(&changed, self.clientInfo())
            if case .accept = verdict, changed.isUnchanged(from: original) { return .passes }
            let size = message.topic.count + message.properties.count + message.payload.count
            let bytesMax = max(self.shard.shared.configuration.maximumPacketSize, size)
            outcome = .success(
                verdict == .accept
                    ? .accept(changed, arrival: arrival, bytesMax: bytesMax) : HookDecision(verdict: verdict)
            )
        } catch {
            outcome = .failure(HookFailure(reason: "\(error)"))
        }
        self.settle(packet, outcome, session)
        return .isTaken
    }

    // MARK: Hooks that may wait

    private func collect(
        _ message: MessageView,
        _ packet: PublishedPacket,
        _ session: Session,
        _ hooks: ClientHooks,
        _ access: ClientAccess,
        isIntercepted: Bool
    ) -> Permission {
        if self.bypassesHook(packet, session, open: hooks.review?.receipts.count ?? 0) {
            guard hooks.review != nil else { return .passes }
            self.holdBack(behind: hooks)
            return .waits
        }
        let review = hooks.review ?? self.beginReview(hooks, access)
        guard review.add(message, packet, isIntercepted: isIntercepted) else {
            self.holdBack(behind: hooks)
            return .waits
        }
        return .isTaken
    }

    /// Starts a batch. The hook is called after the current read has been handled, so the batch gets all its messages.
    private func beginReview(_ hooks: ClientHooks, _ access: ClientAccess) -> PublishReview {
        let review = PublishReview(arrival: self.shard.nowMilliseconds)
        hooks.review = review
        access.isAuthorizing = true
        let bound = NIOLoopBound((connection: self, review: review), eventLoop: self.shard.eventLoop)
        self.shard.eventLoop.execute { bound.value.connection.start(bound.value.review) }
        return review
    }

    private func start(_ review: PublishReview) {
        guard let access = self.clientAccess, let hooks = access.hooks, case .waiting(let body)? = hooks.publish?.form
        else { return }
        self.shard.beginTick()
        hooks.isRunning = true
        self.stall(for: hooks)
        if hooks.hasHeldBack { self.setReading(false) }
        let (entries, records, arrival, client) = (review.entries, review.records, review.arrival, self.clientInfo())
        let sizeMax = self.shard.shared.configuration.maximumPacketSize
        review.series = self.callHook(hooks, count: entries.count, deliversTogether: false) { index in
            let entry = entries[index]
            guard let record = records.getSlice(at: entry.record.lowerBound, length: entry.record.count) else {
                preconditionFailure("a message that was collected is missing")
            }
            guard entry.isIntercepted else { return HookDecision(verdict: .accept, record: record) }
            let original = try HookDecision.message(in: record, arrival: arrival)
            var message = original
            let verdict = try await body(&message, client)
            guard verdict == .accept else { return HookDecision(verdict: verdict) }
            if message.isUnchanged(from: original) { return HookDecision(verdict: .accept, record: record) }
            return .accept(message, arrival: arrival, bytesMax: max(sizeMax, record.readableBytes))
        } then: { connection, outcomes in
            review.add(outcomes)
            if !review.isPaused { connection.settle(review, hooks, access) }
        }
    }

    // MARK: Decisions

    /// Applies the hook's decisions so far, and publishes the accepted messages as if they had just arrived.
    private func settle(_ review: PublishReview, _ hooks: ClientHooks, _ access: ClientAccess) {
        // From here on, a slow subscriber stalls the connection as usual.
        self.endStall(for: hooks)
        let wasStalled = self.isStalled
        while self.isOpen, let session = self.session, let (packet, outcome) = review.next() {
            self.settle(packet, outcome, session)
            // The decision has ended the connection, so no later message may be published.
            guard self.isOpen else { return self.giveUp(review, hooks, access) }
            if self.isStalled, !wasStalled, review.hasNext { return self.pause(review, hooks, access) }
        }
        if !self.isOpen { self.settleLate(review, access) }
        guard !review.isDone else { return self.resumeInput(after: hooks, access) }
        if self.isOpen { self.stall(for: hooks) }
        // Give up if the client has disconnected and the deadline for its remaining messages has passed.
        if self.shard.now >= access.endDeadline { self.giveUp(review, hooks, access) }
    }

    private func giveUp(_ review: PublishReview, _ hooks: ClientHooks, _ access: ClientAccess) {
        review.series?.cancel()
        self.resumeInput(after: hooks, access)
    }

    /// Delays the remaining decisions while the publisher is stalled.
    private func pause(
        _ review: PublishReview,
        _ hooks: ClientHooks,
        _ access: ClientAccess,
        for time: TimeAmount = Connection.pauseTime
    ) {
        review.isPaused = true
        let bound = NIOLoopBound((self, review, hooks, access), eventLoop: self.shard.eventLoop)
        self.shard.eventLoop.scheduleTask(in: time) {
            let (connection, review, hooks, access) = bound.value
            connection.shard.beginTick()
            if connection.isOpen, connection.isStalled, !hooks.hasStalled {
                connection.pause(review, hooks, access, for: min(time * 2, Self.pauseTimeMax))
            } else {
                review.isPaused = false
                connection.settle(review, hooks, access)
            }
        }
    }

    private func settle(_ packet: PublishedPacket, _ outcome: HookSeries<HookDecision>.Outcome, _ session: Session) {
        switch outcome {
        case .success(let decision):
            if let violation = decision.violation { self.noteHookFailure("messages", violation) }
            self.settle(packet, decision, session)
        case .failure(let failure):
            self.noteHookFailure("messages", failure.reason)
            if self.version == .v5 || packet.qos == .atMostOnce {
                self.refuse(packet, .implementationSpecificError, "the message could not be validated")
            } else {
                // Without an acknowledgement, the client retransmits the message when it reconnects.
                self.disconnect(.implementationSpecificError)
            }
        }
    }

    private func settle(_ packet: PublishedPacket, _ decision: HookDecision, _ session: Session) {
        switch decision.verdict {
        case .accept:
            decision.record.withUnsafeReadableBytes { record in
                guard let message = self.publishable(record, session.clientID) else {
                    self.noteHookFailure("messages", "it produced a topic that clients may not publish to")
                    return self.refuse(packet, .topicNameInvalid)
                }
                self.deliver(message, packet, session)
            }
        case .drop: self.drop(packet, session)
        case .refuse(let reason):
            self.shard.statistics.publishesDenied += 1
            self.refuse(packet, Self.reason(reason, in: .pubAck))
        case .disconnect(let reason):
            self.log(.info, "disconnecting client: requested by the message hook")
            self.disconnect(Self.reason(reason, in: .disconnect))
        }
    }

    /// Reads an accepted message. Nil if the hook gave it a topic that is reserved or exceeds the limits.
    private func publishable(_ record: UnsafeRawBufferPointer, _ clientID: ClientID) -> MessageView? {
        guard let message = MessageRecord.read(record) else {
            preconditionFailure("a message that was written here cannot be read")
        }
        return message.isClosed(to: clientID, isSparkplugAware: self.delivery.isSparkplugAware)
            || !self.shard.isWithinLimits(topic: message.topic) ? nil : message
    }

    /// Publishes the accepted QoS 0 messages of a connection that the broker closed while the hook was running. Without
    /// a hook, they would have been published before the close. QoS 1 and 2 messages are not acknowledged, so the
    /// client retransmits them.
    private func settleLate(_ review: PublishReview, _ access: ClientAccess) {
        while let (packet, outcome) = review.next() {
            guard packet.qos == .atMostOnce, case .success(let decision) = outcome, decision.verdict == .accept else {
                continue
            }
            decision.record.withUnsafeReadableBytes { record in
                guard let message = self.publishable(record, ClientID(text: access.clientID)) else { return }
                self.delivery.withIngressRules(message, clientID: access.clientID, userName: access.userName) {
                    _ = self.delivery.publish($0)
                }
            }
        }
    }
}
