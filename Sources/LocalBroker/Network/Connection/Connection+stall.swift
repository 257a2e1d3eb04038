import NIOCore

/// Backpressure, for the connection as a subscriber and as a publisher. `StallReason` explains the mechanism.
extension Connection {
    /// Returns whether the session's queue calls for backpressure.
    @inline(__always)
    @discardableResult
    func updateCongestion(of session: Session) -> Bool {
        let isLong: Bool =
            session.state.queue.byteCount > self.shard.limits.queuedBytesMax / 4
            || session.state.queue.waitingCount > self.shard.configuration.maximumQueuedMessages / 4
        if isLong { self.onLongQueue(of: session) } else { self.progress.pacing.onShortQueue() }
        return isLong && self.progress.pacing.isSlowing
    }

    @inline(never)
    private func onLongQueue(of session: Session) {
        guard self.shard.queueLimits.isNearLimit(session) else { return self.progress.pacing.onShortQueue() }
        // Bytes that will be written in this tick count as progress, or a client that was idle would seem stuck.
        let lastTaken: NIODeadline = self.isWritable && self.backlog > 0 ? self.shard.now : self.progress.lastTaken
        let taken: QueuePacing.Amount = (Int(clamping: self.progress.bytes), Int(clamping: self.progress.messages))
        self.progress.pacing.onLongQueue(
            (session.state.queue.byteCount, session.state.queue.waitingCount),
            limit: (self.shard.limits.queuedBytesMax, self.shard.configuration.maximumQueuedMessages),
            isFull: !self.shard.queueLimits.hasRoom(for: 0, in: session),
            taken: taken,
            lastTaken: lastTaken,
            now: self.shard.now
        )
    }

    /// Stops reading from a publisher whose messages cannot be delivered now. Tries again in a moment.
    func stall(_ reason: StallReason) {
        guard !self.isStalled else { return }
        let limit: TimeAmount = reason == .slowConsumer ? self.inbound.floor.delay(at: self.shard.now) : .hours(1)
        guard limit > .zero else { return }
        self.stall(
            reason,
            for: min(limit, self.inbound.backoff.next(for: reason, isFanOutQueueFull: self.delivery.isFull))
        )
    }

    /// Stops reading from a publisher for a time.
    func stall(_ reason: StallReason, for time: TimeAmount) {
        guard self.beginStall() else { return }
        let bound = NIOLoopBound(self, eventLoop: self.shard.eventLoop)
        self.shard.eventLoop.scheduleTask(in: time) { bound.value.endStall(reason) }
    }

    /// Pauses reading until the client's subscription change is visible in the routing table, so that the client's next
    /// PUBLISH cannot overtake the change. Another thread may be applying the change.
    func stallUntilRoutesArePublished() {
        guard self.beginStall() else { return }
        let bound = NIOLoopBound(self, eventLoop: self.shard.eventLoop)
        let mailbox: ShardMailbox = self.shard.shared.mailboxes[self.shard.index]
        // Batches are published in order, so this empty batch is published after the client's change.
        self.shard.shared.routes.apply(
            [],
            published: { mailbox.post(.command { _ in bound.value.endStall(.routeChange) }) }
        )
    }

    private func beginStall() -> Bool {
        guard !self.isStalled, !self.isEnding, self.core.phase == .connected else { return false }
        self.inbound.isStalled = true
        self.setReading(false)
        return true
    }

    private func endStall(_ reason: StallReason) {
        guard self.isOpen, self.isStalled else { return }
        self.inbound.isStalled = false
        self.shard.beginTick()
        if self.delivery.stillApplies(reason) {
            self.stall(reason)
        } else {
            self.resume()
            if !self.isStalled { self.inbound.backoff.reset() }
        }
    }
}
