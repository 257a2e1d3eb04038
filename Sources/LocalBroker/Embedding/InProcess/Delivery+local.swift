import NIOCore
import Protocol

/// A shard's progress with the application's messages, and the calls that are waiting for them.
struct LocalPublishing {
    struct Held {
        var receipt: LocalReceipt
        var storage: StoragePromise?
        var peers: PeerPromise?
    }

    /// The unpublished rest of the current batch.
    var batch: LocalBatch?
    /// The calls whose messages were published in the current turn of the event loop.
    var finished: [LocalReceipt] = []
    /// A cached placeholder session for the most recent publisher name.
    var publisher: Session?
    /// Whether slow subscribers are applying backpressure to the application, as they would to a client.
    var isStalled = false
    var backoff = StallBackoff()
    /// The calls whose messages have yet to be stored or confirmed by peers, in order.
    var held = CircularBuffer<Held>(initialCapacity: 1)
    /// Whether the broker is stopping.
    var isClosed = false
    var watchesLoop = false
}

/// Publishes the application's messages. The application is treated like a client, but has no connection.
extension Delivery {
    /// The fixed overhead of a record, expressed as an equivalent number of payload bytes.
    private static let recordCost = 64

    var inbox: LocalInbox { self.shared.inboxes[self.shard.index] }

    /// Publishes the messages that are queued in the `LocalInbox`, in slices.
    func publishLocal() {
        self.shard.beginTick()
        var budget = self.local.isClosed ? Int.max : LocalInbox.batchBytes
        while !self.local.isStalled, let batch = self.local.batch.take() ?? self.inbox.next() {
            guard budget > 0 else {
                self.local.batch = batch
                // Pause, because an event loop reads its sockets only when no task is ready.
                self.schedule(in: Shard.pauseTime) { $0.publishLocal() }
                break
            }
            self.publish(batch, budget: &budget)
        }
        self.endFinished()
    }

    /// Completes calls once their messages have been sent to the other shards, as for a client's acknowledgements.
    private func endFinished() {
        guard !self.local.finished.isEmpty else { return }
        self.postCrossShardBuffers()
        for receipt in self.local.finished { receipt.end() }
        self.local.finished = []
    }

    /// Publishes a batch until the budget is spent or subscribers apply backpressure.
    private func publish(_ batch: LocalBatch, budget: inout Int) {
        var outcome = LocalOutcome()
        if batch.receipt?.isRefused == true {
            outcome.bytes = batch.records.readableBytes
        } else {
            outcome = self.publish(batch.records, self.session(standingFor: batch.publisher), budget: budget)
        }
        budget -= outcome.cost
        if let receipt = batch.receipt { self.hold(receipt, outcome.awaits) }
        guard outcome.refusal == nil, outcome.bytes < batch.records.readableBytes else {
            if let receipt = batch.receipt {
                // Later batches of the same call are skipped from now on.
                if let refusal = outcome.refusal { receipt.refuse(refusal) }
                self.local.finished.append(receipt)
            }
            return
        }
        var rest = batch
        rest.records.moveReaderIndex(forwardBy: outcome.bytes)
        self.local.batch = rest
    }

    private struct LocalOutcome {
        /// The number of bytes of the batch that were published.
        var bytes = 0
        var cost = 0
        var awaits = AckRequirements()
        var refusal: BrokerRefusal?
    }

    private func publish(_ records: ByteBuffer, _ publisher: Session, budget: Int) -> LocalOutcome {
        records.withUnsafeReadableBytes { records in
            var result = LocalOutcome()
            let context = PublishContext(connection: FanOut.Origin.application)
            // Imported messages keep the expiry and the stamp that they had.
            let ingress: Ingress? = self.ingress.flatMap { publisher.clientID.text == MessageView.importer ? nil : $0 }
            while result.bytes < records.count, result.cost < budget, !self.local.isStalled {
                guard let message = MessageRecord.next(in: records, at: &result.bytes) else {
                    preconditionFailure("the application's messages are records that this process wrote")
                }
                result.cost += message.payload.count + Self.recordCost
                if message.qos != .atMostOnce, let refusal = self.refusal(of: message) {
                    self.note(refusal, of: message)
                    result.refusal = refusal == .queueFull ? .queueFull : .unstored
                    break
                }
                let outcome =
                    ingress?.apply(to: message, clientID: publisher.clientID.text, userName: nil, on: self.shard) {
                        self.publish($0, publisher: publisher, context)
                    } ?? self.publish(message, publisher: publisher, context)
                if message.qos != .atMostOnce {
                    result.awaits.storage = result.awaits.storage || outcome.awaits.storage
                    result.awaits.peers = result.awaits.peers || outcome.awaits.peers
                }
                if let reason = outcome.stall { self.stallLocal(reason) }
                guard outcome.isTaken else {
                    result.refusal = .retainedStoreFull
                    break
                }
            }
            return result
        }
    }

    /// Returns a placeholder session, because share groups may choose a member by the publisher's name.
    private func session(standingFor name: ClientID) -> Session {
        if let last = self.local.publisher, last.clientID == name { return last }
        let location = SessionShardMap.Location(shard: self.shard.index, token: 0)
        let session = Session(
            clientID: name,
            slot: .max,
            location: location,
            SessionLifecycle(.departing, origin: .application)
        )
        self.local.publisher = session
        return session
    }

    // MARK: To one client

    /// Delivers a message directly to one session of this shard.
    ///
    /// - Returns: false if the session is no longer on this shard.
    func send(
        _ records: ByteBuffer,
        to clientID: ClientID,
        _ location: SessionShardMap.Location,
        _ receipt: LocalReceipt
    ) -> Bool {
        guard let session = self.shard.sessions[clientID], session.location == location, session.phase != .departing,
            session.cutover?.isCaptured != true
        else { return false }
        // Suspend the cutover, so that a migrating session accepts the message here. The destination does not receive
        // the message separately.
        let cutover = session.cutover.take()
        defer { session.cutover = cutover }
        var context = PublishContext()
        self.publishSerial &+= 1
        self.beginMessage()
        var isStored = false
        records.withUnsafeReadableBytes { records in
            var at = 0
            guard let message = MessageRecord.next(in: records, at: &at) else { return }
            let receiver = CrossShardBuffer.Receiver(
                slot: session.slot,
                kind: .session,
                qos: message.qos,
                retainAsPublished: false,
                subscriptionIdentifier: 0
            )
            self.withIngressRules(message, clientID: nil) {
                self.deliverAllowed($0, to: session, receiver: receiver, isShared: false, &context)
            }
            isStored = message.qos != .atMostOnce && session.state.storedNumber != 0
        }
        self.shard.flushes.flushOverdue()
        self.hold(receipt, AckRequirements(storage: isStored))
        receipt.end()
        return true
    }

    // MARK: Receipts

    /// Delays a call's completion until this tick's messages are stored or confirmed by peers, as `awaits` requires.
    func hold(_ receipt: LocalReceipt, _ awaits: AckRequirements) {
        guard awaits.storage || awaits.peers else { return }
        self.watchLoop()
        receipt.begin()
        let last = self.local.held.last
        let storage = awaits.storage ? self.shard.journal.awaitStorage() : nil
        let peers = awaits.peers ? self.shard.confirmations.awaitPeers() : nil
        peers?.messages += 1
        if let storage, storage !== last?.storage { storage.afterwards.append { self.releaseReceipts() } }
        if let peers, peers !== last?.peers { peers.afterwards.append { _ in self.releaseReceipts() } }
        self.local.held.append(LocalPublishing.Held(receipt: receipt, storage: storage, peers: peers))
    }

    private func releaseReceipts() {
        while let held = self.local.held.first, held.peers?.isOpen != true, held.storage?.outcome != .open {
            self.local.held.removeFirst()
            held.receipt.end(held.storage?.outcome == .failed || held.peers?.hasFailed == true ? .unstored : nil)
        }
    }

    // MARK: Slow receivers

    /// Stops taking messages from the application for a while.
    func stallLocal(_ reason: StallReason) {
        guard !self.local.isStalled, !self.local.isClosed else { return }
        self.local.isStalled = true
        let time: TimeAmount = self.local.backoff.next(for: reason, isFanOutQueueFull: self.isFull)
        self.schedule(in: time) { $0.endLocalStall(reason) }
    }

    private func endLocalStall(_ reason: StallReason) {
        guard self.local.isStalled else { return }
        self.local.isStalled = false
        if self.stillApplies(reason) { return self.stallLocal(reason) }
        self.publishLocal()
        if !self.local.isStalled { self.local.backoff.reset() }
    }

    private func schedule(in time: TimeAmount, _ body: @escaping (Delivery) -> Void) {
        self.shard.eventLoop.assumeIsolated().scheduleTask(in: time) { body(self) }
    }

    // MARK: Shutdown

    /// Refuses further messages, because the broker is stopping. Messages that were already submitted are published,
    /// regardless of backpressure.
    func closeInbox() {
        guard !self.local.isClosed else { return }
        self.local.isClosed = true
        self.local.isStalled = false
        self.inbox.close()
        self.publishLocal()
    }

    /// Ensures that waiting calls fail when the event loop shuts down, which it signals by failing its scheduled tasks.
    func watchLoop() {
        guard !self.local.watchesLoop else { return }
        self.local.watchesLoop = true
        let century: Int64 = 24 * 365 * 100
        let end: Scheduled<Void> = self.shard.eventLoop.assumeIsolated().scheduleTask(in: .hours(century)) {}
        end.futureResult.assumeIsolated().whenFailure { _ in self.onLoopEnd() }
    }

    private func onLoopEnd() {
        while let held = self.local.held.popFirst() { held.receipt.end(.stopped) }
        for session in self.sessions.slots { session?.feed?.end() }
    }
}
