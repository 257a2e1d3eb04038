import Logging
import NIOCore
import Protocol
import Support
import Synchronization

/// Moves messages between memory and the tail of a stored session's queue. `SessionQueue` explains the tail.
///
/// The tail is read in pages as the client consumes the earlier messages. A connected client will soon consume its
/// messages, so more of them stay in memory than for an offline one.
struct QueueTails {
    let shard: Shard
    private var shared: BrokerShared { self.shard.shared }

    /// A connected client's messages may use this many times `queueMemoryBytes`. This leaves room for bursts from many
    /// publishers.
    private static let connectedFactor = 256
    /// A page for a connected client may use this many times `queueMemoryBytes`.
    private static let pageFactor = 4
    /// A queue up to this size is not evicted from memory, because the saving would not justify a read when its client
    /// returns.
    private static let residentBytesMax: Int = 4 * 1024

    /// Whether the next message for a stored session, which has about `size` bytes, belongs to its tail.
    @inline(never)
    func continuesInTail(_ session: Session, size: Int) -> Bool {
        if let memory = BridgeQueue(session, shard: self.shard)?.tailThreshold {
            return session.state.queue.continuesInTail(memory: memory)
        }
        guard session.connection != nil else {
            let memory: Int = self.offlineQueueBytes
            return size > memory || session.state.queue.continuesInTail(memory: memory)
        }
        let memory = min(
            self.shared.configuration.queueMemoryBytes * Self.connectedFactor,
            self.shard.limits.queuedBytesMax
        )
        return session.state.queue.continuesInTail(memory: memory)
    }

    /// The memory for one offline session's queue.
    private var offlineQueueBytes: Int {
        let configured: Int = self.shared.configuration.queueMemoryBytes
        guard self.shared.configuration.showsStorage else { return configured }
        guard self.shard.limits.memoryLevel == 0 else { return 0 }
        let budget = MemoryBudget(markBytes: self.shared.memoryMarkBytes.load(ordering: .relaxed))
        return min(configured, budget.queueBytes(sessions: self.shard.sessions.count * self.shared.shardCount))
    }

    /// Moves the queues of offline sessions out of memory, because memory is short. They stay on disk.
    func spillOfflineQueues() {
        for session in self.shard.sessions.values where session.connection == nil && session.phase == .present {
            self.shrinkQueue(of: session)
        }
    }

    /// Moves messages to the tail until the queue fits in the memory for an offline session.
    func shrinkQueue(of session: Session) {
        guard session.state.storedNumber != 0 else { return }
        session.state.queue.moveToTail(memory: self.offlineQueueBytes)
    }

    /// Frees the memory of an offline session's queue once the queue is stored, because thousands of sessions can
    /// arrive from another node at once.
    func evictQueue(of session: Session) {
        guard session.state.storedNumber != 0, session.state.queue.waitingMemory > Self.residentBytesMax else { return }
        self.shard.journal.whenStored {
            guard session.phase == .present, session.connection == nil else { return }
            session.state.queue.moveToTail(memory: 0)
        }
    }

    /// Stores a message for a session without keeping it in memory.
    @inline(never)
    func enqueue(_ message: MessageView, for session: Session, _ options: SendOptions) {
        let number = self.shard.delivery.storedNumber(of: message, for: session)
        let record = self.shard.delivery.storedRecord(of: message)
        var entry = SessionQueue.Entry(length: record.count, options)
        session.state.queue.appendToTail(&entry, storedAs: number, expiry: message.expiry)
        self.shard.journal.storeUndeferred(Stored.Delivery(entry, session), record: record, of: session)
    }

    /// Reads the next messages of the tail if there is room for them.
    @inline(__always)
    func read(of session: Session) {
        if session.state.queue.tail.count > 0 { self.readSome(of: session) }
    }

    @inline(never)
    private func readSome(of session: Session) {
        let bridge: BridgeQueue? = BridgeQueue(session, shard: self.shard)
        var memory: Int = bridge?.residentBytes ?? self.shared.configuration.queueMemoryBytes
        // Read less when memory is low, because all clients may fetch their queues at once.
        if self.shard.limits.memoryLevel > 0 { memory = min(memory, Self.residentBytesMax) }
        guard !session.isReadingTail, session.phase == .present,
            session.state.queue.wantsPage(memory: memory)
        else { return }
        session.isReadingTail = true
        let tail = session.state.queue.tail
        let number = session.state.storedNumber
        let last = session.state.queue.lastMessage
        let mailbox = self.shared.mailboxes[self.shard.index]
        let bound = NIOLoopBound(session, eventLoop: self.shard.eventLoop)
        let bytesMax: Int = bridge?.pageBytes ?? (session.connection == nil ? memory / 2 : memory * Self.pageFactor)
        let countMax = tail.messageCount(filling: bytesMax)
        let payloads: StoredPayloads? = self.shared.storage?.payloads
        self.shard.journal.read(
            TailRead(session: number, after: tail.after, countMax: countMax, bytesMax: bytesMax, payloads: payloads) {
                page in
                mailbox.post(
                    .command { shard in
                        // A page can be read before it is replicated. If a bridge forwarded a QoS 2 message then, the
                        // publisher's retransmission after a failover would duplicate it.
                        let awaitsReplica: Bool =
                            bound.value.isBridge && shard.shared.storage?.hasReplicas == true
                            && page.contains { $0.delivery.qos == QoS.exactlyOnce.rawValue }
                        shard.journal.afterStorage(ifNeeded: awaitsReplica) {
                            shard.tails.take(page, for: bound.value, number: number, after: tail.after, last: last)
                        }
                    }
                )
            }
        )
    }

    /// Appends a page that was read from the tail to the session's queue.
    ///
    /// - Parameters:
    ///   - after: where the tail began when the page was requested.
    ///   - last: the session's highest message number at that time.
    private func take(_ page: [StoredMessage], for session: Session, number: UInt64, after: UInt64, last: UInt64) {
        // The session may have ended, or moved to another shard, which reads for itself.
        guard self.shard.sessions.contains(session) else { return }
        session.isReadingTail = false
        guard session.state.storedNumber == number, session.state.queue.tail.count > 0 else { return }
        guard session.state.queue.tail.after == after else { return self.read(of: session) }
        if page.isEmpty, session.state.queue.lastMessage == last { self.abandonTail(of: session) }
        for message in page {
            session.state.queue.removeFromTail(message.delivery)
            self.append(message, to: session)
        }
        self.shard.queueLimits.trim(session)
        session.connection?.pump()
        self.read(of: session)
    }

    /// Reads the whole tail into memory, because the session migrates or its queue is replaced.
    func readAll(of session: Session, _ done: @escaping () -> Void) {
        guard session.state.queue.tail.count > 0 else { return done() }
        let mailbox = self.shared.mailboxes[self.shard.index]
        let bound = NIOLoopBound(
            (session: session, cutover: session.cutover, done: done),
            eventLoop: self.shard.eventLoop
        )
        let bytesMax: Int = 1 << 20
        self.shard.journal.read(
            TailRead(
                session: session.state.storedNumber,
                after: session.state.queue.tail.after,
                countMax: min(1000, session.state.queue.tail.messageCount(filling: bytesMax)),
                bytesMax: bytesMax,
                includesPostponed: true,
                payloads: self.shared.storage?.payloads
            ) { page in
                mailbox.post(
                    .command { shard in
                        let (session, cutover, done) = bound.value
                        // The migration may have been rolled back in the meantime.
                        guard session.cutover === cutover else { return }
                        for message in page {
                            guard cutover?.storedOutsideQueue.contains(message.delivery.message) != true else {
                                session.state.queue.tail.after = message.delivery.message
                                continue
                            }
                            session.state.queue.removeFromTail(message.delivery)
                            shard.tails.append(message, to: session)
                        }
                        if page.isEmpty { shard.tails.abandonTail(of: session) }
                        shard.tails.readAll(of: session, done)
                    }
                )
            }
        )
    }

    private func abandonTail(of session: Session) {
        self.shard.logger.error(
            "queued messages are missing from storage; they will not be delivered",
            metadata: ["client": "\(session.clientID.text.logged)", "count": "\(session.state.queue.tail.count)"]
        )
        session.state.queue.tail = SessionQueue.Tail()
    }

    private func append(_ message: StoredMessage, to session: Session) {
        let isRead = message.withRecord { record in
            guard MessageRecord.read(record) != nil, var entry = SessionQueue.Entry(message.delivery) else {
                return false
            }
            // No message of the tail has been sent by this process.
            entry.state = .waiting
            session.state.queue.restore(record, entry)
            return true
        }
        guard !isRead else { return }
        let key = StorageKey.delivery(session: message.delivery.session, message: message.delivery.message)
        self.shard.journal.store(.delete(key))
        // The unreadable message leaves a gap in the packet identifiers.
        session.state.queue.hasGaps = true
    }

    /// Appends the messages that arrived for a session while its state was in transit. They are newer than all messages
    /// in that state.
    func appendEarly(_ early: SessionQueue, to session: Session) {
        let early = early.withoutRepeated(session.state.failedPrimary)
        if early.waitingCount > 0 { self.shard.queueRetained(for: session) }
        self.appendAndStore(early, to: session)
    }

    /// Appends the waiting messages of another queue to a session's queue, regardless of its limits.
    func appendAndStore(_ messages: SessionQueue, to session: Session) {
        guard session.state.queue.tail.count > 0 else {
            session.state.queue.appendWaiting(of: messages)
            // The messages must be stored before the next one arrives, because numbers must increase along the queue.
            return self.shard.storeEarly(session)
        }
        messages.forEachWaiting { entry, record in
            var entry = entry
            let number = self.shard.number(record, behind: session.state.queue.lastMessage)
            session.state.queue.appendToTail(&entry, storedAs: number, expiry: MessageRecord.expiry(of: record))
            self.shard.store(entry, record: record, of: session)
        }
    }
}

extension SessionQueue.Tail {
    /// How many messages of the average size fill a page. The tail must not be empty.
    fileprivate func messageCount(filling bytes: Int) -> Int {
        bytes / (self.bytes / self.count + SessionQueue.entryBytes) + 1
    }
}
