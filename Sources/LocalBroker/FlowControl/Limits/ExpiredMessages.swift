import NIOCore
import Protocol

/// Discards the expired messages of a full queue, so that they do not displace live ones. Used on the shard's event
/// loop.
///
/// Nothing is examined unless `SessionQueue.earliestExpiry` has passed. Expired messages at the head of the queue are
/// then discarded at once. If that makes no room, the whole queue is searched. Its tail has to be read from storage,
/// and a new message cannot wait for that, so the queue may exceed its limits by an allowance meanwhile. A pause after
/// each search keeps a full queue whose messages expire one by one from being read continuously.
///
/// Messages in flight are kept, because their delivery has begun. [MQTT-3.3.2-5]
struct ExpiredMessages {
    private static let pausePerMessage: TimeAmount = .microseconds(50)
    private static let retryDelay: TimeAmount = .milliseconds(5)

    let shard: Shard
    let session: Session

    /// How far the number of queued messages may exceed its limit during a search.
    static func allowance(forCount limit: Int) -> Int { max(limit / 8, 1_000) }

    /// How far the size of the queue may exceed its limit during a search.
    static func allowance(forBytes limit: Int) -> Int { max(limit / 8, 1 << 20) }

    /// Returns whether a new message may be queued.
    ///
    /// - Parameter fits: whether the message is within the queue's limits, optionally extended by the allowance.
    @inline(never)
    func makeRoom(fits: (_ withAllowance: Bool) -> Bool) -> Bool {
        guard
            self.session.state.queue.hasUnknownExpiry
                || self.session.state.queue.earliestExpiry <= self.shard.nowMilliseconds
        else { return false }
        self.discardOldest()
        self.shard.tails.read(of: self.session)
        if fits(false) { return true }
        if self.shard.now >= self.session.occasional.nextExpirySearch, self.session.hasSettledQueue {
            self.beginSearch()
        }
        if fits(false) { return true }
        let isReading =
            self.session.occasional.nextExpirySearch == .distantFuture || self.session.state.queue.heldWaitingCount == 0
        return isReading && self.session.state.queue.tail.count > 0 && fits(true)
    }

    /// Discards the expired messages at the head of the queue, as far as it is in memory.
    func discardOldest() {
        while let entry = self.session.state.queue.nextWaiting() {
            var expiry: UInt64 = 0
            self.session.state.queue.withRecord(of: entry) { expiry = MessageRecord.expiry(of: $0) }
            guard expiry != 0, expiry <= self.shard.downtime.expiryTime(ofMessage: entry.message) else { return }
            if let queue = BridgeQueue(self.session, shard: self.shard) {
                queue.drop(entry)
            } else {
                _ = self.session.state.queue.dropOldestWaiting()
                self.shard.journal.storeChanges(of: self.session)
            }
            self.countDiscarded(1)
            if entry.qos != .atMostOnce { self.shard.drops.noteDiscarded(of: self.session, .messageExpired) }
        }
    }

    private func beginSearch() {
        self.session.occasional.nextExpirySearch = .distantFuture
        self.session.expectsExpired = self.session.state.queue.earliestExpiry != .max
        // The search recomputes the earliest expiry. If it is interrupted, the flag stays set and causes another
        // search.
        self.session.state.queue.hasUnknownExpiry = true
        self.session.state.queue.earliestExpiry = .max
        let part = QueueScanStep(self.scan(from: nil), of: self.session, on: self.shard) { _ in }.purgeMemoryOnly()
        self.onSearched(part)
    }

    private func scan(from position: QueueScan.Position?) -> QueueScan {
        var scan = QueueScan(queue: "", topicFilter: nil, queuedBefore: nil, purges: true, limit: .max)
        scan.expiredBy = self.shard.nowMilliseconds
        scan.makesRoom = true
        scan.position = position
        return scan
    }

    private func onSearched(_ part: QueueScan.Part) {
        self.countDiscarded(part.deleted)
        if part.deleted > 0 { self.session.expectsExpired = true }
        guard self.isSearchable else { return self.endSearch() }
        self.session.state.queue.noteExpiry(part.earliestExpiry)
        guard let next = part.next else {
            self.session.state.queue.hasUnknownExpiry = false
            return self.endSearch()
        }
        self.continueSearch(from: next, after: .zero)
    }

    private func continueSearch(from position: QueueScan.Position, after delay: TimeAmount) {
        self.shard.eventLoop.assumeIsolated().scheduleTask(in: delay) {
            self.shard.beginTick()
            guard self.isSearchable else { return self.endSearch() }
            let bound = NIOLoopBound(self, eventLoop: self.shard.eventLoop)
            QueueScanStep(self.scan(from: position), of: self.session, on: self.shard) { outcome in
                guard case .part(let part) = outcome else {
                    return bound.value.continueSearch(from: position, after: Self.retryDelay)
                }
                bound.value.onSearched(part)
            }.run()
        }
    }

    private var isSearchable: Bool {
        self.shard.sessions.contains(self.session) && self.session.hasSettledQueue && !self.shard.isStopping
    }

    private func endSearch() {
        self.session.occasional.nextExpirySearch =
            self.shard.now + Self.pausePerMessage * self.session.state.queue.waitingCount
    }

    private func countDiscarded(_ count: Int) {
        guard count > 0 else { return }
        self.shard.statistics.droppedExpired += UInt64(count)
        self.shard.drops.noteDropped(count, of: self.session, .expired)
    }
}

@available(*, unavailable)
extension ExpiredMessages: Sendable {}
