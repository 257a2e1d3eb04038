import NIOCore
import Protocol

/// The answers of one tick wait for this: that the storage has everything which the tick submits.
///
/// Owned by the shard's event loop.
final class StoragePromise {
    enum Outcome {
        case open
        case stored
        case failed
    }

    fileprivate(set) var outcome = Outcome.open
    /// Messages of this tick or an earlier one are waiting for disk space. The outcome covers this tick only.
    fileprivate(set) var isPartial: Bool = false
    /// Connections with answers that wait for it.
    fileprivate var connections: [Connection] = []
    /// Called after each attempt to store.
    var afterwards: [() -> Void] = []
}

@available(*, unavailable)
extension StoragePromise: Sendable {}

/// What a shard submits to the storage writer at the end of its tick, and who waits for it.
struct ShardJournal {
    fileprivate var entries: [JournalEntry] = []
    /// The promise that everything collected so far will be stored.
    fileprivate(set) var promise: StoragePromise?
    fileprivate var reads: [TailRead] = []
    /// Groups that tie this submission to those of other shards: all are stored together or not at all.
    fileprivate var groups: [StorageGroup] = []
    fileprivate var deferred = DeferredDeliveries<StoragePromise>()
    /// Promises of earlier ticks whose deliveries are not deferred any more.
    fileprivate var earlierPromises: [StoragePromise] = []
    /// This tick has a change that must be stored at once, and in order with all others.
    fileprivate var isUrgent = false
    /// Such a change was submitted since the last ticket, or that has failed.
    fileprivate var isUnconfirmed = false
    fileprivate var isTimerArmed = false
    /// The promises of earlier submissions, by number.
    fileprivate var open: [UInt64: [StoragePromise]] = [:]
    /// Partial promises that `whenStored` still waits for, in order.
    fileprivate var partial: CircularBuffer<(number: UInt64, promise: StoragePromise)> = .init(initialCapacity: 1)
    fileprivate var lastNumber: UInt64 = 0
    fileprivate var lastGroup: UInt64 = 0
    /// The highest number of a stored message on this shard.
    fileprivate var lastMessage: UInt64 = 0
    /// How many messages this process has stored on this shard.
    fileprivate(set) var messageCount: UInt64 = 0
    /// Shards that must store this tick's messages for their sessions; one bit for each.
    var awaitedShards: UInt64 = 0
    /// Arriving sessions that have got messages.
    var arriving: Set<UInt32> = []
    /// Sessions whose histories have changed since the last submission.
    var dirtyHistories: [Session] = []

    fileprivate var isEmpty: Bool {
        self.entries.isEmpty && self.promise == nil && self.groups.isEmpty && self.reads.isEmpty
            && self.earlierPromises.isEmpty
    }

    /// Whether nothing waits for this tick but answers to clients.
    fileprivate var mayDefer: Bool {
        self.groups.isEmpty && self.reads.isEmpty && self.promise?.afterwards.isEmpty != false
    }

    /// Adds changes that may overtake deferred deliveries. A tick must have begun.
    mutating func appendUnordered(_ changes: [JournalEntry]) {
        self.entries += changes
    }

    fileprivate mutating func stopDeferring() {
        self.isUrgent = true
        self.deferred.takeAll(&self.entries, &self.earlierPromises)
    }

    fileprivate mutating func takeLate(now: NIODeadline) {
        self.deferred.takeLate(now: now, &self.entries, &self.earlierPromises)
    }
}

extension Shard {
    /// Adds a change to store. Only with a storage.
    func store(_ entry: JournalEntry) {
        if !self.journal.isUrgent { self.journal.stopDeferring() }
        self.journal.entries.append(entry)
        self.beginTick()
    }

    /// Reads something after everything that was submitted before is written.
    func read(_ read: TailRead) {
        self.journal.reads.append(read)
        self.beginTick()
    }

    /// The promise that the connection's next answer waits for: everything of this tick and before is stored.
    func awaitStorage(for connection: Connection) -> StoragePromise {
        let promise = self.awaitStorage()
        if promise.connections.last !== connection { promise.connections.append(connection) }
        return promise
    }

    func awaitStorage() -> StoragePromise {
        let promise = self.journal.promise ?? StoragePromise()
        self.journal.promise = promise
        self.beginTick()
        return promise
    }

    /// Calls `body` after an attempt to store everything so far. The attempt may fail, as nobody can be kept waiting
    /// for a broken disk.
    func afterStorage(ifNeeded isNeeded: Bool, _ body: @escaping () -> Void) {
        guard isNeeded else { return body() }
        self.awaitStorage().afterwards.append(body)
    }

    /// Submits what was collected, once all messages have reached their receivers. A message's deliveries and its
    /// receipt must be stored together or not at all.
    func handInJournal() {
        guard self.delivery.fanOuts.isEmpty, self.journal.arriving.isEmpty else { return }
        while let session = self.journal.dirtyHistories.popLast() { self.reconciler.histories.store(session) }
        if self.journal.awaitedShards != 0 { self.delivery.postOutboxes() }
        if !self.journal.deferred.isEmpty { self.endDeferringTick() }
        defer { self.journal.isUrgent = false }
        guard !self.journal.isEmpty else { return }
        guard let storage = self.shared.storage else {
            preconditionFailure("without a storage nothing is to be stored")
        }
        var submission = StorageSubmission(
            entries: self.journal.entries,
            reads: self.journal.reads,
            groups: self.journal.groups
        )
        var promises = exchange(&self.journal.earlierPromises, with: [])
        if let promise = self.journal.promise.take() { promises.append(promise) }
        if self.journal.isUrgent || !self.journal.groups.isEmpty { self.journal.isUnconfirmed = true }
        if !promises.isEmpty {
            self.journal.isUnconfirmed = false
            self.journal.lastNumber += 1
            self.journal.open[self.journal.lastNumber] = promises
            submission.tickets = [StorageWriter.Ticket(shard: self.index, number: self.journal.lastNumber)]
        }
        storage.submit(submission, from: self.index)
        self.journal.entries.removeAll(keepingCapacity: true)
        self.journal.reads = []
        self.journal.groups = []
    }

    /// Sends the answers whose messages have all been acknowledged before they were stored.
    func answerDelivered() {
        guard !self.journal.deferred.isEmpty else { return }
        while let promise = self.journal.deferred.takeSatisfied() {
            // It also promises all that was submitted before.
            if self.journal.isUnconfirmed || !self.journal.earlierPromises.isEmpty {
                self.journal.earlierPromises.append(promise)
            } else if self.journal.open[self.journal.lastNumber]?.append(promise) == nil {
                self.fulfill(promise, isStored: true)
            }
        }
    }

    private func endDeferringTick() {
        guard self.journal.mayDefer, !self.isStopping else { return self.journal.stopDeferring() }
        // The messages have only just been written to their clients, however long the tick was.
        self.journal.deferred.endTick(self.journal.promise.take(), now: self.eventLoop.now)
        self.journal.takeLate(now: self.now)
        guard !self.journal.isTimerArmed, let due = self.journal.deferred.timerDue else { return }
        self.journal.isTimerArmed = true
        self.eventLoop.assumeIsolated().scheduleTask(deadline: due) {
            self.journal.isTimerArmed = false
            if !self.journal.deferred.isEmpty { self.beginTick() }
        }
    }

    /// A group for the current messages if answers wait for other shards to store them, with these shards: their part
    /// is stored together with this shard's. Else nil.
    func takeGroup() -> (group: StorageGroup, shards: UInt64)? {
        let shards = self.journal.awaitedShards
        self.journal.awaitedShards = 0
        guard shards != 0, self.journal.promise != nil else { return nil }
        return (self.addGroup(parts: shards.nonzeroBitCount + 1), shards)
    }

    /// Makes this submission part of another shard's atomic write. So its changes to a session are also stored before
    /// later ones here.
    func join(_ group: StorageGroup) {
        self.journal.groups.append(group)
    }

    /// A session moves to another shard. Its changes there must be stored after those made here.
    func leaveStored(_ session: Session, to target: Int) {
        guard session.state.storedNumber != 0 else { return }
        self.reconciler.histories.onHandOver(of: session)
        guard target != self.index else { return }
        let group = self.addGroup(parts: 2)
        self.shared.mailboxes[target].post(.command { $0.join(group) })
        self.beginTick()
    }

    /// As `leaveStored`, for a session that is not stored yet: its messages are stored together with their receipts.
    /// The target must `join` the group before it changes the session.
    func leaveArrived(_ session: Session, to target: Int) -> StorageGroup? {
        guard self.journal.arriving.remove(session.slot) != nil else { return nil }
        self.beginTick()
        return target == self.index ? nil : self.addGroup(parts: 2)
    }

    /// An arriving session has got messages already.
    func noteEarly(_ session: Session) {
        guard self.shared.storage != nil, !session.state.log.isEmpty else { return }
        self.journal.arriving.insert(session.slot)
    }

    private func addGroup(parts: Int) -> StorageGroup {
        self.journal.lastGroup += 1
        let group = StorageGroup(number: self.journal.lastGroup << 6 | UInt64(self.index), parts: parts)
        self.journal.groups.append(group)
        return group
    }

    /// The messages that came for a session on its way here are stored from now on.
    func onArrivalStored(_ session: Session) {
        if self.journal.arriving.remove(session.slot) != nil { self.beginTick() }
    }

    /// The writer has written what these tickets wait for, or failed.
    func onStored(_ tickets: [StorageWriter.Ticket], _ isStored: Bool) {
        if !isStored { self.journal.isUnconfirmed = true }
        for ticket in tickets {
            if ticket.postponed != nil { self.journal.isUnconfirmed = true }
            while ticket.postponed == nil, let first = self.journal.partial.first, first.number <= ticket.number {
                self.journal.partial.removeFirst()
                first.promise.isPartial = false
                self.fulfill(first.promise, isStored: isStored)
            }
            for promise in self.journal.open.removeValue(forKey: ticket.number) ?? [] {
                promise.isPartial = isStored && ticket.postponed != nil
                self.fulfill(promise, isStored: isStored && ticket.postponed != .ownMessages)
                if promise.isPartial, !promise.afterwards.isEmpty {
                    self.journal.partial.append((number: ticket.number, promise: promise))
                }
            }
        }
    }

    private func fulfill(_ promise: StoragePromise, isStored: Bool) {
        promise.outcome = isStored ? .stored : .failed
        let afterwards = exchange(&promise.afterwards, with: [])
        for connection in exchange(&promise.connections, with: []) { connection.releaseAnswers() }
        for body in afterwards { body() }
    }

    // MARK: Messages

    /// Continues the message numbers of an earlier process.
    func continueMessages(from number: UInt64) {
        self.journal.lastMessage = number >> 6
    }

    func nextMessage(behind last: UInt64) -> UInt64 {
        self.journal.lastMessage = max(self.journal.lastMessage, last >> 6) + 1
        self.journal.messageCount &+= 1
        return self.journal.lastMessage << 6 | UInt64(self.index)
    }

    /// Stores the last message of a session's queue.
    func storeLastDelivery(_ message: MessageView, of session: Session) {
        guard let entry = session.state.log.last else { return }
        let delivery = Stored.Delivery(entry, session)
        // A share group's message may end here and begin at another member, which must be stored as one step.
        if entry.qos == .atLeastOnce, entry.share == 0, session.connection != nil, !self.journal.isUrgent,
            self.journal.deferred.add(
                delivery,
                now: self.now,
                { MessageRecord.append(message, qos: message.qos, to: &$0) }
            )
        {
            return self.beginTick()
        }
        self.store(.enqueue(delivery, record: self.delivery.storedRecord(of: message)))
        if entry.qos == .exactlyOnce { self.sendWhenStored(session, entry.message) }
    }

    /// A QoS 2 message is sent only when it is stored.
    private func sendWhenStored(_ session: Session, _ number: UInt64) {
        self.whenStored {
            session.state.log.storedThrough = max(session.state.log.storedThrough, number)
            session.connection?.pump()
        }
    }

    /// Calls `body` when everything that this tick submits is stored, however many attempts that takes.
    func whenStored(_ body: @escaping () -> Void) {
        self.whenComplete(self.awaitStorage(), body)
    }

    private func whenComplete(_ promise: StoragePromise, _ body: @escaping () -> Void) {
        promise.afterwards.append {
            guard !promise.isPartial else { return self.whenComplete(promise, body) }
            guard promise.outcome == .stored else { return self.whenStored(body) }
            body()
        }
    }

    /// Stores messages that came for a session while it was on its way here. They are sent when that is done.
    func storeEarly(_ session: Session) {
        guard session.state.storedNumber != 0 else { return }
        self.reconciler.histories.update(session)
        if session.isUnstored { self.storeMoved(session) }
        var log = session.state.log
        session.state.log = OutboundLog()
        log.numberUnstored {
            self.nextMessage(behind: $0)
        } _: { entry, record in
            self.store(.enqueue(Stored.Delivery(entry, session), record: [UInt8](record)))
        }
        session.state.log = log
        let last = session.state.log.lastMessage
        if last > session.state.log.storedThrough { self.sendWhenStored(session, last) }
    }

    /// Stores what a session from another node brought with it, except waiting messages.
    private func storeMoved(_ session: Session) {
        session.isUnstored = false
        var owed: [FilterKey: RetainedCursor] = [:]
        for index in session.state.retained.indices {
            session.state.retained[index].isStored = session.state.storedNumber != 0
            owed[FilterKey(session.state.retained[index].filter)] = session.state.retained[index].cursor
        }
        for (filter, held) in session.state.subscriptions {
            self.storeSubscription(filter.bytes, held, of: session, retainedFrom: owed[filter])
        }
        for packetID in session.state.received.all { self.storeReceipt(packetID, of: session) }
        // Its old owner has waited for the peers. Without this, its messages would be published again if this node died.
        self.storeConfirmation(of: session)
        var log = session.state.log
        session.state.log = OutboundLog()
        log.numberMoved {
            self.nextMessage(behind: $0)
        } _: { entry, record in
            self.store(.enqueue(Stored.Delivery(entry, session), record: [UInt8](record)))
        }
        session.state.log = log
    }

    /// Calls `done` when everything of a session is stored.
    func whenStored(_ session: Session, _ done: @escaping () -> Void) {
        guard session.state.storedNumber != 0 else { return done() }
        self.whenStored(done)
    }

    /// Stores how far a session's messages were delivered.
    @inline(__always)
    func storeChanges(of session: Session) {
        guard session.state.log.hasChanges else { return }
        self.storeSomeChanges(of: session)
    }

    private func storeSomeChanges(of session: Session) {
        for change in session.state.log.changes {
            switch change {
            case .finished(let message): self.storeFinished(message, of: session)
            case .received(let entry): self.store(.put(.delivery(Stored.Delivery(entry, session))))
            }
        }
        session.state.log.forgetChanges()
    }

    /// A stored message is delivered or dropped.
    @inline(__always)
    func storeFinished(_ message: UInt64, of session: Session) {
        let number = session.state.storedNumber
        // This may overtake deferred deliveries, as it is none of them.
        if !self.journal.deferred.finish(session: number, message: message) {
            self.journal.entries.append(.delete(.delivery(session: number, message: message)))
        }
        self.beginTick()
    }

    /// - Returns: false if the session is not stored.
    @discardableResult
    func storeReceipt(_ packetID: UInt16, of session: Session) -> Bool {
        guard session.state.storedNumber != 0 else { return false }
        self.forgetConfirmation(of: session)
        self.store(.put(.receipt(Stored.Receipt(session: session.state.storedNumber, packetID: packetID))))
        return true
    }

    func forgetReceipt(_ packetID: UInt16, of session: Session) {
        guard session.state.storedNumber != 0 else { return }
        if session.state.received.count == 0 { self.forgetConfirmation(of: session) }
        self.store(.delete(.receipt(session: session.state.storedNumber, packetID: packetID)))
    }
}

extension Stored.Delivery {
    init(_ entry: OutboundLog.Entry, _ session: Session) {
        self.init(
            session: session.state.storedNumber,
            message: entry.message,
            qos: entry.qos.rawValue,
            packetID: entry.packetID,
            // Whether it was sent need not be stored, as the client may get it again.
            isReceived: entry.state == .awaitingComplete,
            retain: entry.retain,
            share: entry.share,
            identifier: entry.subscriptionIdentifier,
            size: entry.length
        )
    }
}
