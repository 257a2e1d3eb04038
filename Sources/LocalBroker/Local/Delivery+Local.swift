import NIOCore
import Protocol

/// What the application publishes through a shard: how far that is, and who waits for it.
struct LocalPublishing {
    struct Held {
        var receipt: LocalReceipt
        var storage: StoragePromise?
        var peers: PeerPromise?
    }

    /// What is left of the batch at hand.
    var batch: LocalBatch?
    /// Calls whose messages this turn has published.
    var finished: [LocalReceipt] = []
    /// Stands for the last publisher's name.
    var publisher: Session?
    /// Receivers do not keep up, so the application must wait, as a client would.
    var isStalled = false
    var backoff = StallBackoff()
    /// Calls whose messages are still to be stored or confirmed by peers, in order.
    var held = CircularBuffer<Held>(initialCapacity: 1)
    /// The broker stops.
    var isClosed = false
    var watchesLoop = false
}

/// The application as a publisher. It is treated as a client is, but has no connection.
extension Delivery {
    /// What a record costs beside its bytes, in bytes of the same cost.
    private static let recordCost = 64

    var entrance: LocalEntrance { self.shared.entrances[self.shard.index] }

    /// Publishes what waits in the entrance, a part at a time.
    func publishLocal() {
        self.shard.beginTick()
        var budget = self.local.isClosed ? Int.max : LocalEntrance.batchBytes
        while !self.local.isStalled, let batch = self.local.batch.take() ?? self.entrance.next() {
            guard budget > 0 else {
                self.local.batch = batch
                // Pause, as a loop reads its sockets only when no task is ready.
                self.schedule(in: Shard.pauseTime) { $0.publishLocal() }
                break
            }
            self.publish(batch, budget: &budget)
        }
        self.endFinished()
    }

    /// Answers calls, as clients are answered: when the other shards have been sent the messages.
    private func endFinished() {
        guard !self.local.finished.isEmpty else { return }
        self.postOutboxes()
        for receipt in self.local.finished { receipt.end() }
        self.local.finished = []
    }

    /// Publishes a batch, as far as the budget goes and receivers keep up.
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
                // Later batches of the same call are passed over from now on.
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
        /// How many bytes of the batch are published.
        var bytes = 0
        var cost = 0
        var awaits = AnswerWait()
        var refusal: BrokerRefusal?
    }

    private func publish(_ records: ByteBuffer, _ publisher: Session, budget: Int) -> LocalOutcome {
        records.withUnsafeReadableBytes { records in
            var result = LocalOutcome()
            let context = PublishContext(connection: FanOut.Origin.application)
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
                let outcome = self.publish(message, publisher: publisher, context)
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

    /// Share groups may choose their members by the publisher's name.
    private func session(standingFor name: ClientID) -> Session {
        if let last = self.local.publisher, last.clientID == name { return last }
        let owner = SessionDirectory.Owner(shard: self.shard.index, token: 0)
        let session = Session(clientID: name, slot: .max, owner: owner, phase: .departing)
        session.isApplication = true
        self.local.publisher = session
        return session
    }

    // MARK: To one client

    /// Gives a session of this shard a message that is for it alone.
    ///
    /// - Returns: false if it is not here any more.
    func send(
        _ records: ByteBuffer,
        to clientID: ClientID,
        _ owner: SessionDirectory.Owner,
        _ receipt: LocalReceipt
    ) -> Bool {
        guard let session = self.shard.sessions[clientID], session.owner == owner, session.phase != .departing,
            session.crossing?.isCaptured != true
        else { return false }
        // A session that moves between nodes takes it here: it comes by no other way.
        let crossing = session.crossing.take()
        defer { session.crossing = crossing }
        var context = PublishContext()
        self.publishSerial &+= 1
        self.beginMessage()
        var isStored = false
        records.withUnsafeReadableBytes { records in
            var at = 0
            guard let message = MessageRecord.next(in: records, at: &at) else { return }
            let receiver = Outbox.Receiver(
                slot: session.slot,
                kind: .session,
                qos: message.qos,
                retainAsPublished: false,
                subscriptionIdentifier: 0
            )
            self.deliverAllowed(message, to: session, receiver: receiver, isShared: false, &context)
            isStored = message.qos != .atMostOnce && session.state.storedNumber != 0
        }
        self.shard.flushes.flushOverdue()
        self.hold(receipt, AnswerWait(storage: isStored))
        receipt.end()
        return true
    }

    // MARK: Receipts

    /// Has a call wait until what it has published in this tick is safe.
    func hold(_ receipt: LocalReceipt, _ awaits: AnswerWait) {
        guard awaits.storage || awaits.peers else { return }
        self.watchLoop()
        receipt.begin()
        let last = self.local.held.last
        let storage = awaits.storage ? self.shard.awaitStorage() : nil
        let peers = awaits.peers ? self.shard.awaitPeers() : nil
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

    /// Takes nothing more from the application for a while.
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

    // MARK: The end

    /// The broker stops. What the application has handed in before is published, however slow the receivers are; what comes
    /// now is refused.
    func closeEntrance() {
        guard !self.local.isClosed else { return }
        self.local.isClosed = true
        self.local.isStalled = false
        self.entrance.close()
        self.publishLocal()
    }

    /// Nobody must wait for a loop that has ended. A loop fails at its end what is scheduled for later.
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
