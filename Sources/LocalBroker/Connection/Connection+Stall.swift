import NIOCore

/// Backpressure, from the side of the receiver and of the publisher.
extension Connection {
    /// Returns whether the session's queue calls for backpressure.
    @inline(__always)
    @discardableResult
    func updateCongestion(of session: Session) -> Bool {
        self.progress.update(
            queued: (session.state.log.byteCount, session.state.log.waitingCount),
            limit: (self.shard.limits.queuedBytesMax, self.shard.configuration.maximumQueuedMessages),
            isWriting: self.isWritable && self.backlog > 0,
            now: self.shard.now
        )
    }

    /// Stops reading from a publisher whose messages cannot be delivered now. Tries again in a moment.
    func stall(_ reason: StallReason) {
        guard !self.isStalled else { return }
        self.stall(reason, for: self.inbound.backoff.next(for: reason, isFanOutQueueFull: self.delivery.isFull))
    }

    /// Stops reading from a publisher for a time.
    func stall(_ reason: StallReason, for time: TimeAmount) {
        guard self.beginStall() else { return }
        let bound = NIOLoopBound(self, eventLoop: self.shard.eventLoop)
        self.shard.eventLoop.scheduleTask(in: time) { bound.value.endStall(reason) }
    }

    /// Keeps the client's next PUBLISH from overtaking its change of subscriptions, which another thread may be applying.
    func stallUntilRoutesArePublished() {
        guard self.beginStall() else { return }
        let bound = NIOLoopBound(self, eventLoop: self.shard.eventLoop)
        let mailbox: ShardMailbox = self.shard.shared.mailboxes[self.shard.index]
        // Batches are published in order.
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
