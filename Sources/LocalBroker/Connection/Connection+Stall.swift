import NIOCore

/// Why a publisher is not read from for a while.
enum StallReason {
    /// A receiver has too much waiting, but still takes some. Bounded in time: see `Congestion`.
    case slowConsumer
    /// The link to a peer that must get the messages is full. Lasts until there is room, or the peer is gone.
    case congestedLink
    /// The backup may not have its session yet.
    case missingCopy
    /// The client sends more than is allowed.
    case rate
    /// Its messages have kept the loop busy for long enough, so others come first. Lasts while too many deliveries
    /// wait.
    case turn
    /// Its own SUBSCRIBE or UNSUBSCRIBE has not taken effect at this node yet.
    case routeChange
}

/// How long a receiver has had too much waiting.
///
/// Publishers are slowed down for it as long as it takes a good part of its limit within every `grace`. If it takes
/// less, only the receiver suffers: messages beyond its limit are dropped.
struct Congestion {
    static let grace = TimeAmount.milliseconds(500)
    /// The part of its limit that a receiver must take within the grace: with the defaults 1 MiB or 1562 messages.
    static let takenMin = 64

    /// A receiver that has taken nothing for so long does not read at all.
    static let silence = TimeAmount.milliseconds(250)

    private var since: NIODeadline?
    private var takenBefore: UInt64 = 0
    private var isGivenUp = false

    /// The result of the last `update`.
    var isSlowing: Bool { self.since != nil && !self.isGivenUp }

    /// Returns whether to slow down publishers, which begins at a quarter of the limit.
    @inline(__always)
    mutating func update(
        backlog: Int,
        limit: Int,
        taken: UInt64,
        lastTaken: @autoclosure () -> NIODeadline,
        now: NIODeadline
    ) -> Bool {
        if backlog > limit / 4 {
            return self.slowsPublishers(taken: taken, limit: limit, lastTaken: lastTaken(), now: now)
        }
        self.end()
        return false
    }

    /// The receiver has caught up.
    mutating func end() {
        self.since = nil
        self.isGivenUp = false
    }

    /// Whether to slow down publishers for a receiver that has too much waiting.
    ///
    /// - Parameters:
    /// - taken: bytes or messages that the receiver has taken since it connected.
    /// - limit: how many may wait for it.
    /// - lastTaken: when it last took something.
    mutating func slowsPublishers(taken: UInt64, limit: Int, lastTaken: NIODeadline, now: NIODeadline) -> Bool {
        guard !self.isGivenUp else { return false }
        guard self.since != nil || now - lastTaken < Self.silence else {
            self.isGivenUp = true
            return false
        }
        guard let since, now - since < Self.grace else {
            self.isGivenUp = self.since != nil && taken - self.takenBefore < UInt64(max(1, limit / Self.takenMin))
            self.since = now
            self.takenBefore = taken
            return !self.isGivenUp
        }
        return true
    }
}

extension Connection {
    /// The length of a stall. It doubles each time in a row, up to 80 ms: with many publishers, each adds a message
    /// whenever it is read from.
    static let stallTime = TimeAmount.milliseconds(5)
    static let stallDoublingsMax = 4
    /// Not zero: a loop reads its sockets only when no task is ready.
    static let turnTime = TimeAmount.microseconds(50)
    /// The same when the fan-out queue is full: that takes longer.
    static let queueTime = TimeAmount.milliseconds(1)

    var slowsPublishers: Bool { self.byteCongestion.isSlowing || self.messageCongestion.isSlowing }

    /// Counts the write at the end of this tick, so that a client that was idle before a burst does not seem to be stuck.
    private var lastProgress: NIODeadline { self.isWritable && self.backlog > 0 ? self.shard.now : self.lastTaken }

    /// Returns whether the session's queue calls for backpressure.
    @inline(__always)
    @discardableResult
    func updateCongestion(of session: Session) -> Bool {
        let hasManyBytes: Bool = self.byteCongestion.update(
            backlog: session.state.log.byteCount,
            limit: self.shard.limits.queuedBytesMax,
            taken: self.bytesTaken,
            lastTaken: self.lastProgress,
            now: self.shard.now
        )
        let hasManyMessages: Bool = self.messageCongestion.update(
            backlog: session.state.log.waitingCount,
            limit: self.shard.configuration.maximumQueuedMessages,
            taken: self.messagesTaken,
            lastTaken: self.lastProgress,
            now: self.shard.now
        )
        return hasManyBytes || hasManyMessages
    }

    /// Stops reading from a publisher whose messages cannot be delivered now. Tries again in a moment.
    func stall(_ reason: StallReason) {
        guard !self.isStalled else { return }
        if reason == .turn {
            self.stall(reason, for: self.delivery.isFull ? Self.queueTime : Self.turnTime)
            return
        }
        let time = TimeAmount.nanoseconds(Self.stallTime.nanoseconds << Int64(self.stallsInRow))
        self.stallsInRow = min(self.stallsInRow + 1, Self.stallDoublingsMax)
        self.stall(reason, for: time)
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
        self.isStalled = true
        self.setReading(false)
        return true
    }

    private func endStall(_ reason: StallReason) {
        guard self.isOpen, self.isStalled else { return }
        self.isStalled = false
        self.shard.beginTick()
        if reason == .congestedLink && self.shard.shared.congestedPeers.isAny || reason == .turn && self.delivery.isFull
        {
            self.stall(reason)
        } else {
            self.resume()
            if !self.isStalled { self.stallsInRow = 0 }
        }
    }
}
