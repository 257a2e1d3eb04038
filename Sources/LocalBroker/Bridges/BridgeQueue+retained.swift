import Protocol

/// Retained messages join the end of a bridge's queue, even while its connection is parked (has a window of 0). Live
/// messages never wait for them: the store is read when a message is queued, so an older value cannot follow a newer
/// one.
extension BridgeQueue {
    /// Queues the next retained messages. The replay's position is stored with them, so it resumes after a restart.
    func queueRetained(through connection: Connection) {
        let missed: MissedRetained = MissedRetained(queue: self)
        if missed.isPending, self.hasRoomForRetained, connection.acceptsMessages { missed.resend() }
        var context = PublishContext()
        while true {
            guard
                let (offset, replay) = self.session.state.retained.enumerated().first(where: {
                    self.isReady($0.element, connection)
                })
            else {
                self.session.mayBeReplaying = !self.session.state.retained.isEmpty || missed.isPending
                return
            }
            guard connection.takeReplayTurn() else { return }
            self.session.state.retained.swapFirst(with: offset)
            let qos: QoS = QoS(rawValue: replay.options.qos) ?? .atMostOnce
            let chunk: RetainedChunk<RetainedCursor> = self.nextChunk(of: replay)
            self.shard.replayTurns.spend(chunk.work(limit: self.shard.retainedChunkCount))
            self.shard.forEachMessage(in: chunk, of: replay, for: self.session) { message, _ in
                guard replay.stamps?.contains(message.stamp) != false, !self.hasPublished(message),
                    !replay.isOnlyImported || message.isImportedValue()
                else { return }
                self.deliver(message, subscribed: qos, retain: true, isReplayed: true, &context)
            }
            self.shard.advanceReplay(of: self.session, to: chunk.next)
        }
    }

    /// Whether a retained message came from this bridge's remote broker, which may have changed or deleted it since.
    func hasPublished(_ retained: MessageView) -> Bool {
        let publisher: UnsafeRawBufferPointer = RetainedPublisher.split(retained.origin).publisher
        return !publisher.isEmpty && RetainedPublisher.names(publisher).clientID == self.session.clientID.text
    }

    /// Sends the retained messages of a subscription again, from the first one.
    ///
    /// - Parameter stamps: selects messages by their timestamps; nil for all.
    func restartRetained(_ filter: [UInt8], stamps: ClosedRange<UInt64>? = nil, onlyImported: Bool = false) {
        guard let held = self.session.state.subscriptions[FilterKey(filter)] else { return }
        var stamps: ClosedRange<UInt64>? = stamps
        var onlyImported: Bool = onlyImported
        for unfinished in self.session.state.retained.remove(filter: filter) {
            onlyImported = onlyImported && unfinished.isOnlyImported
            stamps = unfinished.stamps.flatMap { stamps?.spanning($0) }
        }
        self.session.state.retained.append(
            RetainedDelivery(
                filter: filter,
                options: held.options,
                subscriptionIdentifier: held.identifier,
                isStored: self.session.state.storedNumber != 0,
                stamps: stamps,
                isOnlyImported: onlyImported
            )
        )
        self.shard.storeSubscription(filter, held, of: self.session, retainedFrom: .start)
        self.session.mayBeReplaying = true
    }

    /// Whether a subscription's retained messages can be queued now. They stay in the retained store while the queue
    /// would drop them, or while they could displace the backlog.
    private func isReady(_ replay: RetainedDelivery, _ connection: Connection) -> Bool {
        guard let policy = self.bridge.policy else { return false }
        guard replay.options.qos > 0 else { return connection.acceptsMessages }
        return (connection.acceptsMessages || (policy.upgradesQoS && policy.queueBytes != 0)) && self.hasRoomForRetained
    }

    var hasRoomForRetained: Bool {
        self.session.state.queue.byteCount <= self.bytesMax / 2 && !self.bridge.unstored.isHigh && !self.lacksMemory
    }

    private func nextChunk(of replay: RetainedDelivery) -> RetainedChunk<RetainedCursor> {
        let chunk: RetainedChunk<RetainedCursor> = self.shard.nextChunk(of: replay)
        let bytes: Int = chunk.entries.reduce(0) { $0 + $1.recordCount + MessageID.size }
        guard bytes > min(self.bytesMax / 4, UnstoredBacklog.highBytes) else { return chunk }
        return self.shard.shared.retainedMessages(
            filter: replay.filter,
            from: replay.cursor,
            limit: 1,
            nowMilliseconds: self.shard.nowMilliseconds
        )
    }
}
