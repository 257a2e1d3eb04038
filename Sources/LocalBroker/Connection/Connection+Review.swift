import Logging
import NIOCore
import Protocol

/// Messages that the application's publish hook judges.
///
/// The messages of one read are collected, and a task asks the hook about them one after another. Meanwhile the client's later
/// packets wait. So its order holds, and it costs one change of thread a read.
extension Connection {
    /// What becomes of a message before it is routed.
    enum Permission {
        /// It is published.
        case passes
        /// Its packet is handled again later.
        case waits
        /// It was refused, or is with the hook.
        case isTaken
    }

    /// How long to wait before looking again whether the publisher may go on.
    private static let pauseTime = TimeAmount.milliseconds(1)
    private static let pauseTimeMax: TimeAmount = .milliseconds(128)

    /// Shows a message that the rules allow to the publish hook, if it wants to see it.
    @inline(__always)
    func review(
        _ message: MessageView,
        _ packet: PublishedPacket,
        _ session: Session,
        _ hooks: ClientHooks,
        _ access: ClientAccess
    ) -> Permission {
        let isAsked = self.delivery.hookTopics.contains(message.topic)
        guard isAsked || hooks.review != nil else { return .passes }
        if case .immediate(let body)? = hooks.publish?.form { return self.judge(message, packet, session, body) }
        return self.collect(message, packet, session, hooks, access, isAsked: isAsked)
    }

    /// Whether the client repeats a message that was judged, or makes a mistake for which the connection ends anyway.
    private func needsNoVerdict(_ packet: PublishedPacket, _ session: Session, open: Int = 0) -> Bool {
        guard packet.qos == .exactlyOnce else { return false }
        return session.state.received.contains(packet.packetID)
            || session.state.received.count + open >= self.connect.receivedLimit
    }

    // MARK: Hooks that decide at once

    private func judge(
        _ message: MessageView,
        _ packet: PublishedPacket,
        _ session: Session,
        _ body: (inout Message, ClientInfo) throws -> PublishVerdict
    ) -> Permission {
        guard !self.needsNoVerdict(packet, session) else { return .passes }
        let arrival = self.shard.nowMilliseconds
        let outcome: HookSeries<Judgement>.Outcome
        do {
            let original = try Judgement.message(message, arrival: arrival)
            var changed = original
            let verdict = try body(&changed, self.clientInfo())
            if case .accept = verdict, changed.isUnchanged(from: original) { return .passes }
            let size = message.topic.count + message.properties.count + message.payload.count
            let bytesMax = max(self.shard.shared.configuration.maximumPacketSize, size)
            outcome = .success(
                verdict == .accept
                    ? .accept(changed, arrival: arrival, bytesMax: bytesMax) : Judgement(verdict: verdict)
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
        isAsked: Bool
    ) -> Permission {
        if self.needsNoVerdict(packet, session, open: hooks.review?.receipts.count ?? 0) {
            guard hooks.review != nil else { return .passes }
            self.holdBack(behind: hooks)
            return .waits
        }
        let review = hooks.review ?? self.beginReview(hooks, access)
        guard review.add(message, packet, isAsked: isAsked) else {
            self.holdBack(behind: hooks)
            return .waits
        }
        return .isTaken
    }

    /// The hook is asked when this read has been handled, so that it gets all messages in it.
    private func beginReview(_ hooks: ClientHooks, _ access: ClientAccess) -> PublishReview {
        let review = PublishReview(arrival: self.shard.nowMilliseconds)
        hooks.review = review
        access.isAsking = true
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
        review.series = self.ask(hooks, count: entries.count, isWhole: false) { index in
            let entry = entries[index]
            guard let record = records.getSlice(at: entry.record.lowerBound, length: entry.record.count) else {
                preconditionFailure("a message that was collected is missing")
            }
            guard entry.isAsked else { return Judgement(verdict: .accept, record: record) }
            let original = try Judgement.message(in: record, arrival: arrival)
            var message = original
            let verdict = try await body(&message, client)
            guard verdict == .accept else { return Judgement(verdict: verdict) }
            if message.isUnchanged(from: original) { return Judgement(verdict: .accept, record: record) }
            return .accept(message, arrival: arrival, bytesMax: max(sizeMax, record.readableBytes))
        } then: { connection, outcomes in
            review.add(outcomes)
            if !review.isPaused { connection.settle(review, hooks, access) }
        }
    }

    // MARK: Verdicts

    /// Publishes what has been judged, as if it came only now.
    private func settle(_ review: PublishReview, _ hooks: ClientHooks, _ access: ClientAccess) {
        // From here on a receiver that does not keep up stalls the connection, as always.
        self.endStall(for: hooks)
        let wasStalled = self.isStalled
        while self.isOpen, let session = self.session, let (packet, outcome) = review.next() {
            self.settle(packet, outcome, session)
            // The verdict has ended the connection. Nothing that came later may be published.
            guard self.isOpen else { return self.giveUp(review, hooks, access) }
            if self.isStalled, !wasStalled, review.hasNext { return self.pause(review, hooks, access) }
        }
        if !self.isOpen { self.settleLate(review, access) }
        guard !review.isDone else { return self.goOn(after: hooks, access) }
        if self.isOpen { self.stall(for: hooks) }
        // The client has gone, and was given enough time.
        if self.shard.now >= access.endDeadline { self.giveUp(review, hooks, access) }
    }

    private func giveUp(_ review: PublishReview, _ hooks: ClientHooks, _ access: ClientAccess) {
        review.series?.cancel()
        self.goOn(after: hooks, access)
    }

    /// The publisher must wait for others. So must those of its messages that have been judged.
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

    private func settle(_ packet: PublishedPacket, _ outcome: HookSeries<Judgement>.Outcome, _ session: Session) {
        switch outcome {
        case .success(let judgement):
            if let mistake = judgement.mistake { self.noteHookFailure("messages", mistake) }
            self.settle(packet, judgement, session)
        case .failure(let failure):
            self.noteHookFailure("messages", failure.reason)
            if self.version == .v5 || packet.qos == .atMostOnce {
                self.refuse(packet, .implementationSpecificError, "the message could not be validated")
            } else {
                // Without an acknowledgement the client sends the message again when it is back.
                self.disconnect(.implementationSpecificError)
            }
        }
    }

    private func settle(_ packet: PublishedPacket, _ judgement: Judgement, _ session: Session) {
        switch judgement.verdict {
        case .accept:
            judgement.record.withUnsafeReadableBytes { record in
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

    /// Reads an accepted message. Nil if the hook gave it a topic that is closed to the client or beyond the limits.
    private func publishable(_ record: UnsafeRawBufferPointer, _ clientID: ClientID) -> MessageView? {
        guard let message = MessageRecord.read(record) else {
            preconditionFailure("a message that was written here cannot be read")
        }
        return message.isClosed(to: clientID, isSparkplugAware: self.delivery.isSparkplugAware)
            || !self.shard.isWithinLimits(topic: message.topic) ? nil : message
    }

    /// The broker has ended the connection since the messages came. Without hooks those of QoS 0 would have been published
    /// before. The others the client sends again, as they are not acknowledged.
    private func settleLate(_ review: PublishReview, _ access: ClientAccess) {
        while let (packet, outcome) = review.next() {
            guard packet.qos == .atMostOnce, case .success(let judgement) = outcome, judgement.verdict == .accept else {
                continue
            }
            judgement.record.withUnsafeReadableBytes { record in
                guard let message = self.publishable(record, ClientID(text: access.clientID)) else { return }
                self.delivery.publish(message)
            }
        }
    }
}
