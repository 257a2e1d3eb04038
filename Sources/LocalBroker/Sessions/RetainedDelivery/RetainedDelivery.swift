import Protocol

/// The pending retained messages of a new subscription. They are sent in chunks, as fast as the client reads them.
struct RetainedDelivery: Sendable {
    /// How many messages one lookup returns at most.
    static let chunkCount = 64
    /// A replay pauses while the client has more unacknowledged data than this, because its queue may hold copies.
    static let queuedBytesMax: Int = 4 << 20
    /// A larger message waits until the socket takes data, instead of joining the rest of its chunk in the send buffer.
    static let smallMessageBytes: Int = 16 << 10

    var filter: [UInt8]
    var options: SubscriptionOptions
    var subscriptionIdentifier: UInt32
    var cursor = RetainedCursor.start
    /// Storage records that messages are still to be sent.
    var isStored = false
    /// Selects the messages that a bridge has missed. The range is not stored, so an interrupted replay sends all
    /// messages.
    var stamps: ClosedRange<UInt64>?
    /// Selects only imported values. This flag is not stored.
    var isOnlyImported: Bool = false
    /// The topics whose values a failover replay delivers instead. This set is not stored.
    var replayed: ReplayedValues = ReplayedValues()
}

extension RetainedChunk {
    /// The work of finding and sending the chunk's messages, expressed in bytes. The search may have skipped many
    /// topics.
    ///
    /// - Parameter limit: the number of messages that was requested.
    func work(limit: Int) -> Int {
        let steps = self.next == nil ? max(self.entries.count + 1, self.effort) : limit
        return self.entries.reduce(steps * RetainedQueueBudget.stepBytes) { $0 + $1.recordCount }
    }
}

extension Connection {
    /// Sends retained messages for new subscriptions while the client keeps up. [MQTT-3.3.1-9]
    ///
    /// If the client disconnects, the remainder stays with its session.
    func pumpRetained() {
        guard let session = self.session, !self.isReplaying, self.retainedGate?.pausesQueue != true else { return }
        self.whileReplaying {
            if let queue = BridgeQueue(session, shard: self.shard) { return queue.queueRetained(through: self) }
            // A failover replay comes first, because its messages may be older than the retained ones.
            if self.replay?.pump(to: session) == false { return }
            self.sendRetainedChunks(to: session)
            self.retained.updateGate(of: session)
        }
    }

    /// Runs `body`, whose deliveries must not start another replay.
    func whileReplaying(_ body: () -> Void) {
        self.isReplaying = true
        body()
        self.isReplaying = false
    }

    /// Whether a replay may continue now. If not, `pump` is called in a later turn.
    func takeReplayTurn() -> Bool {
        if self.shard.replayTurns.hasTime { return true }
        self.shard.replayTurns.wait(self.id, on: self.shard.eventLoop) { [weak self] in
            self?.shard.beginTick()
            self?.pump()
        }
        return false
    }

    /// Whether a retained message can be sent now, without being dropped or piling up in memory. If not, an
    /// acknowledgement, a writable socket or a write to storage continues the replay.
    fileprivate func takes(_ entry: RetainedEntry, of replay: RetainedDelivery, _ session: Session) -> Bool {
        guard entry.recordCount <= RetainedDelivery.smallMessageBytes || self.acceptsMessages else { return false }
        if entry.recordCount > SharedPayload.bytesMin, replay.options.qos > 0, session.state.storedNumber != 0,
            self.shard.recentRecords.isAhead
        {
            self.pumpAfterWrite()
            return false
        }
        let queued: Int = session.state.queue.byteCount
        return replay.options.qos == 0 || queued == 0
            || queued <= RetainedDelivery.queuedBytesMax
                && self.shard.queueLimits.hasRoom(for: entry.recordCount, in: session)
    }

    private func pumpAfterWrite() {
        let records: RecentRecords = self.shard.recentRecords
        guard records.wait(self.id, { [weak self] in self?.pump() }) else { return }
        self.shard.journal.afterStorage(ifNeeded: true) { records.onWritten() }
    }

    private func sendRetainedChunks(to session: Session) {
        var context = PublishContext()
        while self.acceptsMessages, let replay = session.state.retained.first, self.linkHasRoom(for: session) {
            guard session.state.queue.waitingCount < self.shard.retainedChunkCount, self.takeReplayTurn() else {
                return
            }
            let chunk: RetainedChunk<RetainedCursor> = self.shard.nextChunk(of: replay)
            self.shard.replayTurns.spend(chunk.work(limit: self.shard.retainedChunkCount))
            if let first: RetainedEntry = chunk.entries.first, !self.takes(first, of: replay, session) { return }
            let identifier: UInt32 = replay.subscriptionIdentifier
            let next = self.shard.forEachMessage(in: chunk, of: replay, for: session, pacedBy: self) { message, qos in
                let options = SendOptions(qos: qos, retain: true, subscriptionIdentifier: identifier)
                guard qos != .atMostOnce else { return self.paced { self.send(message, options) } }
                self.delivery.enqueue(message, for: session, options, &context)
                self.retained.closeGateBehindQueue(of: session)
            }
            self.shard.advanceReplay(of: session, to: next)
        }
    }
}

extension Shard {
    /// The number of messages per chunk. Up to two chunks wait in a queue, and must leave room for live messages even
    /// if its limit is low.
    var retainedChunkCount: Int {
        max(1, min(RetainedDelivery.chunkCount, self.configuration.maximumQueuedMessages / 8))
    }

    func nextChunk(of replay: RetainedDelivery) -> RetainedChunk<RetainedCursor> {
        self.shared.retainedMessages(
            filter: replay.filter,
            from: replay.cursor,
            limit: self.retainedChunkCount,
            nowMilliseconds: self.nowMilliseconds
        )
    }

    /// Records how far the first subscription's retained messages have been sent or queued. The position is stored
    /// atomically with the queued messages.
    func advanceReplay(of session: Session, to cursor: RetainedCursor?) {
        guard let replay = session.state.retained.first else { return }
        session.state.retained.advanceFirst(to: cursor)
        guard replay.isStored, let held = session.state.subscriptions[FilterKey(replay.filter)] else { return }
        // The client may have subscribed again meanwhile.
        let next: RetainedDelivery? = session.state.retained.first(for: replay.filter)
        self.storeSubscription(replay.filter, held, of: session, retainedFrom: next?.cursor)
    }

    /// Calls `body` with each message that the session may receive, and the QoS to send it with.
    ///
    /// - Parameter connection: ends the chunk early when its link or queue has no more room.
    /// - Returns: where the replay continues.
    @discardableResult
    func forEachMessage(
        in chunk: RetainedChunk<RetainedCursor>,
        of replay: RetainedDelivery,
        for session: Session,
        pacedBy connection: Connection? = nil,
        _ body: (MessageView, QoS) -> Void
    ) -> RetainedCursor? {
        // A chunk with `$SYS` topics joins two stores, and is not in topic order.
        let connection = SystemTopics.isPrefix(of: replay.filter) ? nil : connection
        let roomMin = min(0, (connection?.pacer.room ?? 0) - SendPacer.windowMin)
        // This call may interrupt a publish, whose other receivers must not get the encodings cached for these
        // messages.
        defer { self.delivery.beginMessage() }
        let maximumQoS: QoS = QoS(rawValue: replay.options.qos) ?? .atMostOnce
        session.replaySerial = self.shared.wills.serial
        for entry in chunk.entries where !replay.replayed.contains(entry) {
            if let connection, connection.pacer.room <= roomMin || !connection.takes(entry, of: replay, session) {
                return RetainedCursor(key: entry.topic)
            }
            self.withMessage(of: entry, for: session) { message in
                self.delivery.beginMessage()
                guard self.delivery.hook?.allows(message, to: session, nowMilliseconds: self.nowMilliseconds) != false
                else { return }
                body(message, min(message.qos, maximumQoS))
            }
        }
        return chunk.next
    }

    private func withMessage(of entry: RetainedEntry, for session: Session, _ body: (MessageView) -> Void) {
        entry.withMessage { (message: MessageView) -> Void in
            guard self.mayRead(message.topic, session), self.retainedPublishers.mayPublish(message) else { return }
            var message: MessageView = message
            // Each new subscription receives a retained will again.
            message.id = .absent
            guard let gate = session.connection?.retainedGate else { return body(message) }
            gate.withOldestValue(of: message, body)
        }
    }
}
