import NIOCore
import Protocol
import Synchronization

/// The last step of delivery: placing a message in the connection or the queue of a session on this shard.
extension Delivery {
    /// Gives a session of this shard a message that it has subscribed to, if its client may read it.
    @inline(__always)
    func deliver(
        _ message: MessageView,
        to session: Session,
        receiver: CrossShardBuffer.Receiver,
        isShared: Bool,
        _ context: inout PublishContext
    ) {
        guard self.shard.mayRead(message.topic, session) else {
            if receiver.share != 0 { self.reassign(message, share: receiver.share, of: session) }
            return
        }
        self.deliverAllowed(message, to: session, receiver: receiver, isShared: isShared, &context)
    }

    /// Gives a session of this shard a message: directly into the connection's buffer if possible, else into its queue.
    func deliverAllowed(
        _ message: MessageView,
        to session: Session,
        receiver: CrossShardBuffer.Receiver,
        isShared: Bool,
        _ context: inout PublishContext
    ) {
        if message.isRetransmitted, receiver.share == 0 {
            // Skip a redirected message at QoS 0. The session's history does not record QoS 0 deliveries, so the
            // message could otherwise arrive twice.
            if receiver.qos == .atMostOnce, message.isRedirected { return }
            if self.shouldSkip(message, session) {
                session.occasional.heldRedirections?.add(message, receiver)
                return
            }
        }
        // Drop a will that was already superseded when the session last read retained messages. All shards share the
        // retained store, so the session may have got a later connection's value while the will was between shards.
        if message.id.isWill, session.replaySerial != 0, self.shard.wills.drops(message.id, asOf: session.replaySerial)
        {
            return
        }
        // An imported session has already received the other broker's retained messages, or has them in its queue.
        if message.stamp != 0, session.state.occasional.importMark != 0, !session.isBridge, message.isImportedValue() {
            return
        }
        if let hook, !hook.allows(message, to: session, nowMilliseconds: self.shard.nowMilliseconds) { return }
        if message.stamp != 0, receiver.share == 0, receiver.qos == .atMostOnce, !session.hasBeenSent(message.id) {
            self.shard.retainedCatchUp.onDelivery(message, to: session, qos: receiver.qos)
        }
        if message.id.isPresumed, session.feed != nil || session.connection?.isParked == false {
            self.shard.wills.onDelivered(presumed: message.id)
        }
        let retain = receiver.retainAsPublished && message.retain
        if let queue = BridgeQueue(session, shard: self.shard) {
            if message.id.isPresumed { MissedRetained(queue: queue).addPresumedWill(message) }
            return queue.deliver(message, subscribed: receiver.qos, retain: retain, &context)
        }
        let identifier = receiver.subscriptionIdentifier
        let options = SendOptions(
            qos: receiver.qos,
            retain: retain,
            subscriptionIdentifier: identifier,
            share: receiver.share
        )
        if session.followsReplay {
            if message.id.stream == session.lastDelivered.stream, message.id.sequence > session.lastDelivered.sequence {
                session.lastDelivered.sequence = message.id.sequence
            } else if session.connection?.replay?.intercept(message, options, session) == true {
                return
            }
        }
        if session.mayBeReplaying, self.putBehindRetained(message, for: session, options, &context) { return }
        guard receiver.qos == .atMostOnce, !self.queuesAtMostOnce(session) else {
            if receiver.share != 0 { return self.enqueueJob(message, for: session, options, &context) }
            return self.enqueue(message, for: session, options, &context)
        }
        guard let connection = session.connection, session.phase == .present else {
            if let feed = session.feed { self.feed(message, to: feed, &context) }
            return
        }
        if message.id.isReconciled, receiver.share == 0, !self.shard.admitDowngraded(message, for: session) { return }
        if isShared, !retain, identifier == 0, message.expiry == 0, !connection.topics.changesOutgoing,
            message.bodyCount < SharedPayload.bytesMin
        {
            if session.followsReplay { connection.replay?.noteSending(message.id, retain: false) }
            self.template.withBytes(of: message, version: connection.version) {
                connection.send(encoded: $0, of: message)
            }
        } else {
            connection.send(message, options)
        }
        let bytesMax: Int = self.shard.limits.queuedBytesMax
        if connection.progress.update(unsentBytes: connection.backlog, limit: bytesMax, now: self.shard.now) {
            context.stall = .slowConsumer
        }
    }

    /// Ensures that a live message does not overtake the retained messages of a new subscription, or a queued will.
    ///
    /// - Returns: true if the connection holds the message and will deliver it later.
    @inline(never)
    private func putBehindRetained(
        _ message: MessageView,
        for session: Session,
        _ options: SendOptions,
        _ context: inout PublishContext
    ) -> Bool {
        guard let connection = session.connection, session.phase == .present else {
            if options.qos != .atMostOnce || self.queuesAtMostOnce(session) { self.shard.queueRetained(for: session) }
            if session.phase == .present, session.state.retained.isEmpty { session.mayBeReplaying = false }
            return false
        }
        // A shared subscription has no retained messages, and only the queue can pass a message on to another member.
        guard options.share == 0 else { return false }
        let isPersistent: Bool = session.state.expirySeconds > 0 || session.state.storedNumber != 0
        guard isPersistent, options.qos != .atMostOnce else {
            if connection.retained.hold(message, options, session, &context) { return true }
            return options.qos == .atMostOnce && connection.wills.hold(message, options, session)
        }
        connection.retained.queueRetained(before: message, for: session)
        return false
    }

    /// Whether a QoS 0 message must be queued, because the client is offline or earlier messages are still queued.
    @inline(__always)
    func queuesAtMostOnce(_ session: Session) -> Bool {
        guard self.shard.limits.queuesAtMostOnce else { return false }
        guard session.connection != nil, session.phase == .present else {
            return session.feed == nil && (session.phase != .present || session.state.expirySeconds > 0)
        }
        return session.state.queue.atMostOnce > 0 || session.state.queue.tail.count > 0
    }

    /// Appends a message to the session's queue, and sends as much as the client's receive window allows.
    func enqueue(_ message: MessageView, for session: Session, _ options: SendOptions, _ context: inout PublishContext)
    {
        if let cutover = session.cutover,
            !cutover.takes(from: context.node, fanOut: context.fanOut, isShared: options.share != 0)
        {
            return self.shard.migration.leave(message, to: cutover, session, options, context)
        }
        // An arriving session can check whether it already has a retransmitted message only once its state is here, so
        // the queued message keeps its origin for that check.
        let keepsOrigin: Bool =
            message.hasOnlyTime || session.phase == .arriving && options.share == 0 && message.isRetransmitted
        let time: UInt64 =
            message.sharedPayload.flatMap { self.shard.recentRecords.time(of: $0) } ?? self.shard.wallMilliseconds
        PublicationTime.with(keepsOrigin ? nil : time, asOriginOf: message) {
            self.append($0, to: session, options, &context)
        }
    }

    @inline(__always)
    private func append(
        _ message: MessageView,
        to session: Session,
        _ options: SendOptions,
        _ context: inout PublishContext
    ) {
        let (qos, share) = (options.qos, options.share)
        if message.id.isWill, self.shared.reconciliation.isRecording.load(ordering: .relaxed) {
            // Both a primary and its replica may publish the will, so even a clean session needs a ledger.
            self.shard.reconciler.histories.startLedger(of: session)
        }
        let size = message.payload.count
        if let queue = BridgeQueue(session, shard: self.shard) {
            guard queue.makeRoom(for: message) else { return }
        } else if !self.shard.queueLimits.hasRoom(for: size, in: session),
            !self.shard.queueLimits.discardExpired(for: size, in: session)
        {
            if qos != .atMostOnce { self.shard.pressure.watch(session, receiving: message) }
            let mayExceed: Bool =
                qos != .atMostOnce
                && (self.shard.queueLimits.findsRoom(for: size, in: session)
                    || self.shard.pressure.allowsExcess(in: session))
            guard mayExceed || self.shard.queueLimits.makeRoom(for: size, in: session) else { return }
        }
        if share != 0, qos != .atMostOnce, let cutover: MigrationCutover = session.cutover, cutover.side == .arriving {
            self.shard.migration.protectShare(message, share, of: session, cutover)
        }
        if message.stamp != 0, share == 0, qos != .atMostOnce {
            self.shard.retainedCatchUp.onDelivery(message, to: session, qos: qos)
        }
        if session.state.hasLedger, message.id.isPresent, share == 0, qos != .atMostOnce {
            self.shard.reconciler.queued.insert(message.id, in: session)
        }
        if session.state.storedNumber != 0, self.shard.tails.continuesInTail(session, size: message.bodyCount) {
            self.shard.tails.enqueue(message, for: session, options)
        } else if self.sendImmediately(message, to: session, options, &context) {
            return
        } else {
            let number: UInt64 = session.state.storedNumber == 0 ? 0 : self.storedNumber(of: message, for: session)
            session.state.queue.append(message, options, storedAs: number, keepsOrigin: true)
            if session.state.storedNumber != 0 {
                self.shard.journal.storeLastDelivery(message, of: session)
            } else if session.phase == .arriving, session.cutover == nil, self.shared.storage != nil {
                // A session that is migrating (`cutover`) is exempt, because its source keeps it until it is stored
                // here.
                self.shard.pending.arriving.insert(session.slot)
            }
        }
        guard let connection = session.connection else { return }
        connection.pump()
        guard !session.isBridge else { return }
        if message.id.isWill { connection.wills.closeGate(of: session) }
        if session.state.queue.waitingCount > 0 { self.noteStuck() }
        self.applyBackpressure(for: session, connection, after: message, &context)
    }

    @inline(__always)
    private func applyBackpressure(
        for session: Session,
        _ connection: Connection,
        after message: MessageView,
        _ context: inout PublishContext
    ) {
        guard connection.updateCongestion(of: session) else { return }
        context.stall = .slowConsumer
        self.shard.pressure.watch(session, receiving: message)
    }

    /// Returns false if the message must wait in the queue.
    @inline(__always)
    private func sendImmediately(
        _ message: MessageView,
        to session: Session,
        _ options: SendOptions,
        _ context: inout PublishContext
    ) -> Bool {
        // The queue checks jobs against `CompletedJobs` and `FailingJobs`.
        guard let connection = session.connection,
            options.share == 0
                || !self.shard.checksCompletedJobs(at: options.qos)
                    && !self.shared.failingJobs.isAnyDelayed(at: self.shard.now)
        else { return false }
        let header = PublishHeader(
            version: connection.version,
            qos: options.qos,
            retain: options.retain,
            subscriptionIdentifier: options.subscriptionIdentifier
        )
        guard connection.canSendAtOnce(message, header, of: session) else { return false }
        let number = session.state.storedNumber == 0 ? 0 : self.storedNumber(of: message, for: session)
        connection.sendAtOnce(message, header, options, storedAs: number, of: session)
        if number != 0 { self.shard.journal.storeLastDelivery(message, of: session) }
        if !session.isBridge { self.applyBackpressure(for: session, connection, after: message, &context) }
        return true
    }
}
