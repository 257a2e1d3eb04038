import Logging
import NIOCore
import Protocol
import Support
import Synchronization

/// The application's hooks, and the state of their calls for one client. Owned by the connection's event loop.
final class ClientHooks {
    let publish: PublishHook?
    let subscribe: (@Sendable (inout Subscription, ClientInfo) async throws -> SubscribeVerdict)?
    let unsubscribe: (@Sendable (String, ClientInfo) async throws -> SubscribeVerdict)?
    let timeout: TimeAmount

    /// The batch of messages that is being collected for the publish hook, or processed by it.
    @exclusivity(unchecked) fileprivate var review: PublishReview?
    /// Whether a task is calling a hook. Meanwhile, all the client's packets wait, except acknowledgements.
    @exclusivity(unchecked) fileprivate var isRunning = false
    /// Whether the connection is stalled solely because of a hook.
    fileprivate var hasStalled = false
    /// Whether unprocessed input is waiting after the packets that the hook is processing.
    fileprivate var hasHeldBack = false

    /// Whether new packets must wait, to preserve their order.
    fileprivate var isBusy: Bool { self.isRunning || self.review != nil }

    /// Returns nil if there are no hooks.
    init?(_ hooks: BrokerHooks) {
        guard !hooks.isEmpty else { return nil }
        self.publish = hooks.publish
        self.subscribe = hooks.subscribe
        self.unsubscribe = hooks.unsubscribe
        self.timeout = max(.seconds(1), hooks.timeout.settingTime)
    }
}

@available(*, unavailable)
extension ClientHooks: Sendable {}

/// Passes one client's packets to the application's hooks, and keeps its later packets waiting meanwhile.
///
/// The messages of one socket read are collected, and a task calls the publish hook for each in turn. This preserves the
/// order of packets, and costs one thread switch per read.
struct HookShell {
    let connection: Connection
    let hooks: ClientHooks
    let access: ClientAccess

    var shard: Shard { self.connection.shard }

    var isRunning: Bool { self.hooks.isRunning }
    var isBusy: Bool { self.hooks.isBusy }

    /// Calls a hook for `count` items, one after another.
    ///
    /// - Parameters:
    ///   - deliversTogether: whether `then` must receive all outcomes in one call.
    ///   - then: called on the connection's event loop, even if the connection has ended in the meantime.
    @discardableResult
    func callHook<Response: Sendable>(
        count: Int,
        deliversTogether: Bool = true,
        call: @escaping @Sendable (Int) async throws -> Response,
        then: @escaping ([HookSeries<Response>.Outcome]) -> Void
    ) -> HookSeries<Response> {
        let bound = NIOLoopBound((shell: self, then: then), eventLoop: self.shard.eventLoop)
        let series = HookSeries(
            count: count,
            timeout: self.hooks.timeout,
            deliversTogether: deliversTogether,
            pool: self.shard.shared.access.checks,
            origin: self.connection.remote.origin,
            loop: self.shard.eventLoop,
            call: call,
            then: { outcomes in
                bound.value.shell.shard.beginTick()
                bound.value.then(outcomes)
            }
        )
        series.start()
        return series
    }

    /// Counts and logs a hook that failed or returned an invalid result.
    func noteHookFailure(_ what: String, _ reason: String) {
        guard let unsaid = self.shard.shared.access.checks.hooks.noteFailure(self.shard.now) else { return }
        var metadata = self.connection.metadata
        if unsaid > 0 { metadata["unsaid"] = "\(unsaid)" }
        self.shard.logger.error("the hook for \(what) failed: \(reason.logged)", metadata: metadata)
    }

    /// Returns a hook's reason code if it is an error that this packet type can carry, and `notAuthorized` otherwise.
    static func reason(_ reason: ReasonCode, in type: PacketType) -> ReasonCode {
        reason.isError && reason.isAllowed(in: type, from: .server) ? reason : .notAuthorized
    }

    // MARK: Waiting

    /// Makes the client's later packets wait for the hook.
    func hold() {
        self.hooks.isRunning = true
        self.connection.authorization.checkNextMessage()
        self.access.isAuthorizing = true
        self.stall()
    }

    /// Keeps the current packet from overtaking those that a hook is processing.
    func holdBack() {
        self.hooks.hasHeldBack = true
        if self.hooks.isRunning { self.stall() }
    }

    /// Handles no more packets until the hook has returned. Socket reads are not paused yet, so one more read may
    /// occur: most hooks return quickly, and pausing reads costs two system calls.
    private func stall() {
        guard !self.connection.isStalled else { return }
        self.connection.inbound.isStalled = true
        self.hooks.hasStalled = true
    }

    private func endStall() {
        guard self.hooks.hasStalled else { return }
        self.hooks.hasStalled = false
        self.connection.inbound.isStalled = false
    }

    /// Resumes reading after the hook has returned, and first handles the packets that have waited.
    func resumeInput() {
        self.hooks.review = nil
        self.hooks.isRunning = false
        self.hooks.hasHeldBack = false
        self.access.isAuthorizing = false
        self.endStall()
        guard self.connection.isOpen else { return }
        // If the connection is stalled for a slow subscriber, reading resumes when that stall ends.
        if !self.connection.isStalled {
            self.connection.inbound.backoff.reset()
            if self.shard.now < self.access.endDeadline { self.connection.resume() }
        }
        // If the client has closed the connection, it was kept open only to handle the waiting packets.
        if self.connection.isEnding, !self.access.isAuthorizing { self.connection.onClosed() }
    }

    // MARK: Messages

    /// How long to wait before checking again whether the publisher may continue.
    private static let pauseTime = TimeAmount.milliseconds(1)
    private static let pauseTimeMax: TimeAmount = .milliseconds(128)

    /// Passes a message that the ACL allows to the publish hook, if the hook covers its topic.
    @inline(__always)
    func review(_ message: MessageView, _ packet: PublishedPacket, _ session: Session) -> Connection.Permission {
        let isIntercepted = self.connection.delivery.hookTopics.contains(message.topic)
        guard isIntercepted || self.hooks.review != nil else { return .passes }
        if case .immediate(let body)? = self.hooks.publish?.form {
            return self.evaluate(message, packet, session, body)
        }
        return self.collect(message, packet, session, isIntercepted: isIntercepted)
    }

    /// Whether the packet retransmits a QoS 2 message that the hook has already seen, or exceeds the receive maximum,
    /// which ends the connection anyway.
    private func bypassesHook(_ packet: PublishedPacket, _ session: Session, open: Int = 0) -> Bool {
        guard packet.qos == .exactlyOnce else { return false }
        return session.state.received.contains(packet.packetID)
            || session.state.received.count + open >= self.connection.connect.receivedLimit
    }

    // MARK: Hooks that decide at once

    private func evaluate(
        _ message: MessageView,
        _ packet: PublishedPacket,
        _ session: Session,
        _ body: (inout Message, ClientInfo) throws -> PublishVerdict
    ) -> Connection.Permission {
        guard !self.bypassesHook(packet, session) else { return .passes }
        let arrival = self.shard.nowMilliseconds
        let outcome: HookSeries<HookDecision>.Outcome
        do {
            let original = try HookDecision.message(message, arrival: arrival)
            var changed = original
            let verdict = try body(&changed, self.connection.clientInfo())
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
        isIntercepted: Bool
    ) -> Connection.Permission {
        if self.bypassesHook(packet, session, open: self.hooks.review?.receipts.count ?? 0) {
            guard self.hooks.review != nil else { return .passes }
            self.holdBack()
            return .waits
        }
        let review = self.hooks.review ?? self.beginReview()
        guard review.add(message, packet, isIntercepted: isIntercepted) else {
            self.holdBack()
            return .waits
        }
        return .isTaken
    }

    /// Starts a batch. The hook is called after the current read has been handled, so the batch gets all its messages.
    private func beginReview() -> PublishReview {
        let review = PublishReview(arrival: self.shard.nowMilliseconds)
        self.hooks.review = review
        self.access.isAuthorizing = true
        let bound = NIOLoopBound((shell: self, review: review), eventLoop: self.shard.eventLoop)
        self.shard.eventLoop.execute { bound.value.shell.start(bound.value.review) }
        return review
    }

    private func start(_ review: PublishReview) {
        guard case .waiting(let body)? = self.hooks.publish?.form else { return }
        self.shard.beginTick()
        self.hooks.isRunning = true
        self.stall()
        if self.hooks.hasHeldBack { self.connection.setReading(false) }
        let (entries, records, arrival, client) = (
            review.entries, review.records, review.arrival, self.connection.clientInfo()
        )
        let sizeMax = self.shard.shared.configuration.maximumPacketSize
        review.series = self.callHook(count: entries.count, deliversTogether: false) { index in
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
        } then: { outcomes in
            review.add(outcomes)
            if !review.isPaused { self.settle(review) }
        }
    }

    // MARK: Decisions

    /// Applies the hook's decisions so far, and publishes the accepted messages as if they had just arrived.
    private func settle(_ review: PublishReview) {
        // From here on, a slow subscriber stalls the connection as usual.
        self.endStall()
        let wasStalled = self.connection.isStalled
        while self.connection.isOpen, let session = self.connection.session, let (packet, outcome) = review.next() {
            self.settle(packet, outcome, session)
            // The decision has ended the connection, so no later message may be published.
            guard self.connection.isOpen else { return self.giveUp(review) }
            if self.connection.isStalled, !wasStalled, review.hasNext { return self.pause(review) }
        }
        if !self.connection.isOpen { self.settleLate(review) }
        guard !review.isDone else { return self.resumeInput() }
        if self.connection.isOpen { self.stall() }
        // Give up if the client has disconnected and the deadline for its remaining messages has passed.
        if self.shard.now >= self.access.endDeadline { self.giveUp(review) }
    }

    private func giveUp(_ review: PublishReview) {
        review.series?.cancel()
        self.resumeInput()
    }

    /// Delays the remaining decisions while the publisher is stalled.
    private func pause(_ review: PublishReview, for time: TimeAmount = Self.pauseTime) {
        review.isPaused = true
        let bound = NIOLoopBound((self, review), eventLoop: self.shard.eventLoop)
        self.shard.eventLoop.scheduleTask(in: time) {
            let (shell, review) = bound.value
            shell.shard.beginTick()
            if shell.connection.isOpen, shell.connection.isStalled, !shell.hooks.hasStalled {
                shell.pause(review, for: min(time * 2, Self.pauseTimeMax))
            } else {
                review.isPaused = false
                shell.settle(review)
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
            if self.connection.version == .v5 || packet.qos == .atMostOnce {
                self.connection.refuse(packet, .implementationSpecificError, "the message could not be validated")
            } else {
                // Without an acknowledgement, the client retransmits the message when it reconnects.
                self.connection.disconnect(.implementationSpecificError)
            }
        }
    }

    private func settle(_ packet: PublishedPacket, _ decision: HookDecision, _ session: Session) {
        switch decision.verdict {
        case .accept:
            decision.record.withUnsafeReadableBytes { record in
                guard let message = self.publishable(record, session.clientID) else {
                    self.noteHookFailure("messages", "it produced a topic that clients may not publish to")
                    return self.connection.refuse(packet, .topicNameInvalid)
                }
                self.connection.deliver(message, packet, session)
            }
        case .drop: self.connection.drop(packet, session)
        case .refuse(let reason):
            self.shard.statistics.publishesDenied += 1
            self.connection.refuse(packet, Self.reason(reason, in: .pubAck))
        case .disconnect(let reason):
            self.connection.log(.info, "disconnecting client: requested by the message hook")
            self.connection.disconnect(Self.reason(reason, in: .disconnect))
        }
    }

    /// Reads an accepted message. Nil if the hook gave it a topic that is reserved or exceeds the limits.
    private func publishable(_ record: UnsafeRawBufferPointer, _ clientID: ClientID) -> MessageView? {
        guard let message = MessageRecord.read(record) else {
            preconditionFailure("a message that was written here cannot be read")
        }
        return message.isClosed(to: clientID, isSparkplugAware: self.connection.delivery.isSparkplugAware)
            || !self.shard.isWithinLimits(topic: message.topic) ? nil : message
    }

    /// Publishes the accepted QoS 0 messages of a connection that the broker closed while the hook was running. Without
    /// a hook, they would have been published before the close. QoS 1 and 2 messages are not acknowledged, so the
    /// client retransmits them.
    private func settleLate(_ review: PublishReview) {
        while let (packet, outcome) = review.next() {
            guard packet.qos == .atMostOnce, case .success(let decision) = outcome, decision.verdict == .accept else {
                continue
            }
            decision.record.withUnsafeReadableBytes { record in
                guard let message = self.publishable(record, ClientID(text: self.access.clientID)) else { return }
                self.connection.delivery.withIngressRules(
                    message,
                    clientID: self.access.clientID,
                    userName: self.access.userName
                ) {
                    _ = self.connection.delivery.publish($0)
                }
            }
        }
    }
}

extension Connection {
    /// The hooks of a client; nil if there are none.
    @inline(__always)
    func hooks(of access: ClientAccess) -> HookShell? {
        guard !self.isBridgeLink else { return nil }
        if access.mayHaveHooks { access.set(ClientHooks(self.shard.shared.configuration.hooks)) }
        return access.hooks.map { HookShell(connection: self, hooks: $0, access: access) }
    }

    /// Makes the broker keep the CONNECT data that hooks may need. Called before CONNECT is handled.
    func expectHooks() {
        guard !self.shard.shared.configuration.hooks.isEmpty else { return }
        self.shard.shared.access.keepsClientInfo.store(true, ordering: .relaxed)
    }

    /// Whether a packet must wait for a running hook. If so, the packet is handled again after the hook returns.
    func waitsForHook() -> Bool {
        guard let access = self.clientAccess, access.hooks?.isBusy == true else { return false }
        self.hooks(of: access)?.holdBack()
        return true
    }
}
