import NIOCore
import Protocol

/// What a shard submits to the storage writer at the end of its tick, and who waits for it.
struct ShardJournal {
    fileprivate var entries: [JournalEntry] = []
    /// The promise that everything collected so far will be stored.
    fileprivate(set) var promise: StoragePromise?
    fileprivate var reads: [TailRead] = []
    /// Groups that tie this submission to those of other shards: all are stored together or not at all.
    fileprivate var groups: [StorageGroup] = []
    fileprivate var deferred = DeferredDeliveries<StoragePromise>()
    fileprivate var policy = DeferralPolicy()
    fileprivate var urgency: WriteUrgency = .lazy
    /// How many of the entries allow the urgency `background`.
    fileprivate var backgroundCount: Int = 0
    /// The same for `transient`.
    fileprivate var transientCount: Int = 0
    /// This tick has deliveries that overtake the deferred ones.
    fileprivate var hasUndeferred: Bool = false
    /// The last ticket that every deferred promise must wait for.
    fileprivate var barrier: UInt64 = 0
    /// Link positions, one for each peer, up to which every delivery is finished or submitted. They can wait for another
    /// write: a peer does not resend what was acknowledged, and a restarted node lets it resume further on.
    fileprivate var positions: [PeerPosition] = []
    fileprivate var isPositionTimerArmed: Bool = false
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
    /// The same for clients' QoS 1 messages, which need no storage if their subscribers acknowledge them first.
    var confirmingShards: UInt64 = 0
    fileprivate var skipsWriteDelay: Bool = false
    /// The same for the next messages from a peer.
    var hasPeerWriteRequest: Bool = false
    /// The last of the publishers' write requests that the outbox has followed.
    var outboxWriteRequest: UInt64 = 0
    var writeObservers: [@Sendable () -> Void] = []
    /// Arriving sessions that have got messages.
    var arriving: Set<UInt32> = []
    /// Sessions whose histories have changed since the last submission.
    var dirtyHistories: [Session] = []
    /// Sessions whose `ReceiptFingerprints` have changed since the last submission.
    var dirtyFingerprints: [Session] = []

    fileprivate var isEmpty: Bool {
        self.entries.isEmpty && self.promise == nil && self.groups.isEmpty && self.reads.isEmpty
            && self.earlierPromises.isEmpty && (!self.skipsWriteDelay || self.open.isEmpty)
    }

    /// Whether nothing waits for this tick but acknowledgements to clients and peers.
    private var hasOnlyAcknowledgements: Bool {
        self.reads.isEmpty && self.promise?.afterwards.count == self.promise?.peerWaits
    }

    fileprivate var mayDefer: Bool { self.groups.isEmpty && self.hasOnlyAcknowledgements }

    /// Adds changes that may overtake deferred deliveries. A tick must have begun.
    mutating func appendUnordered(_ changes: [JournalEntry]) {
        self.entries += changes
        if !changes.isEmpty { self.urgency = .immediate }
    }

    fileprivate mutating func stopDeferring() {
        self.isUrgent = true
        self.deferred.takeAll(&self.entries, &self.earlierPromises)
    }

    fileprivate mutating func takeLate(now: NIODeadline) {
        let count: Int = self.entries.count
        self.deferred.takeLate(now: now, &self.entries, &self.earlierPromises)
        guard self.entries.count > count else { return }
        self.urgency = .immediate
        self.isUnconfirmed = true
    }

    /// Takes the tick's promise in order to defer it. Deliveries that are not deferred get their own ticket, so that
    /// they are written in the meantime.
    fileprivate mutating func takePromiseToDefer() -> StoragePromise? {
        guard let promise = self.promise.take() else { return nil }
        promise.skipsWriteDelay = self.skipsWriteDelay
        if self.hasUndeferred {
            self.promise = StoragePromise()
            promise.submittedPart = self.promise
            promise.barrier = self.lastNumber + 1
        } else if promise.peerWaits > 0 {
            // A link acknowledgement also covers all earlier messages.
            promise.barrier = self.lastNumber
        }
        return promise
    }

    /// The promise is not deferred any more. Must be called in the order of the ticks.
    fileprivate mutating func releasePositions(of promise: StoragePromise) {
        for position in promise.positions {
            if let index = self.positions.firstIndex(where: { $0.name == position.name }) {
                self.positions[index] = position
            } else {
                self.positions.append(position)
            }
        }
    }

    fileprivate mutating func appendPositions() {
        while let position = self.positions.popLast() { self.entries.append(.put(.setting(position.setting))) }
    }

    fileprivate mutating func takeSubmission(shard: Int) -> StorageSubmission {
        var urgency: WriteUrgency = self.hasOnlyAcknowledgements ? self.urgency : .immediate
        if self.isUrgent || !self.groups.isEmpty { self.isUnconfirmed = true }
        let isBarrier: Bool = self.isUnconfirmed
        var promises: [StoragePromise] = exchange(&self.earlierPromises, with: [])
        if let promise = self.promise.take() { promises.append(promise) }
        for promise in promises { self.releasePositions(of: promise) }
        if !self.entries.isEmpty || !self.groups.isEmpty || urgency == .immediate { self.appendPositions() }
        if !promises.isEmpty || !self.groups.isEmpty || self.isUrgent || self.hasUndeferred {
            urgency = max(urgency, self.policy.hasWaitingPublisher ? .immediate : .batched)
        }
        if self.backgroundCount + self.transientCount == self.entries.count, urgency == .lazy {
            urgency = self.backgroundCount == 0 ? .transient : .background
        }
        (self.backgroundCount, self.transientCount) = (0, 0)
        var submission: StorageSubmission = StorageSubmission(entries: exchange(&self.entries, with: []))
        submission.reads = exchange(&self.reads, with: [])
        submission.groups = exchange(&self.groups, with: [])
        submission.urgency = urgency
        submission.skipsWriteDelay =
            self.skipsWriteDelay || promises.contains { $0.skipsWriteDelay || self.policy.hasWaitingPublisher }
        self.entries.reserveCapacity(submission.entries.count)
        guard !promises.isEmpty else { return submission }
        self.isUnconfirmed = false
        self.lastNumber += 1
        if isBarrier { self.barrier = self.lastNumber }
        self.open[self.lastNumber] = promises
        submission.tickets = [StorageWriter.Ticket(shard: shard, number: self.lastNumber)]
        swap(&submission.tickets[0].writeObservers, &self.writeObservers)
        return submission
    }
}

extension Shard {
    /// Adds a change to store. Only with a storage.
    func store(_ entry: JournalEntry) {
        if !self.journal.isUrgent { self.journal.stopDeferring() }
        self.journal.urgency = .immediate
        self.journal.entries.append(entry)
        self.beginTick()
    }

    /// Adds a change that no acknowledgement covers. It is written within a second.
    func storeInBackground(_ entry: JournalEntry) {
        self.journal.entries.append(entry)
        self.journal.backgroundCount += 1
        self.beginTick()
    }

    /// Makes this tick's acknowledgements wait for all submitted changes, including those in the background.
    func requireWrite() {
        if !self.journal.isUrgent { self.journal.stopDeferring() }
        self.beginTick()
    }

    /// Ends the write delay for the changes of this tick and earlier ones, because somebody cannot continue without them.
    ///
    /// - Parameter atPeersToo: also for the next messages that go to each peer or to the outbox.
    func skipWriteDelay(atPeersToo: Bool = false) {
        guard self.configuration.writeDelayMilliseconds > 0 else { return }
        self.journal.skipsWriteDelay = true
        if atPeersToo { self.shared.waitingPublishers.requestWrite() }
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
        self.skipWriteDelay()
        self.awaitStorage().afterwards.append(body)
    }

    /// Submits what was collected, once all messages have reached their receivers. A message's deliveries and its
    /// receipt must be stored together or not at all.
    func handInJournal() {
        guard self.delivery.fanOuts.isEmpty, self.journal.arriving.isEmpty else { return }
        while let session = self.journal.dirtyHistories.popLast() { self.reconciler.histories.store(session) }
        while let session = self.journal.dirtyFingerprints.popLast() {
            PublisherReceipts(shard: self, session: session).storeChanges()
        }
        if self.journal.awaitedShards | self.journal.confirmingShards != 0 { self.delivery.postOutboxes() }
        if self.shared.storage != nil {
            let isWaiting = self.shared.waitingPublishers.isAny(now: self.now) || self.isDraining || self.isStopping
            let count: UInt64 = self.journal.messageCount
            self.journal.policy.update(hasWaitingPublisher: isWaiting, count: count, now: self.now)
        }
        if !self.journal.deferred.isEmpty || !self.journal.isUrgent && self.journal.promise?.openShards ?? 0 > 0 {
            self.endDeferringTick()
        }
        if self.isStopping { self.journal.appendPositions() }
        defer {
            self.journal.isUrgent = false
            self.journal.hasUndeferred = false
            self.journal.skipsWriteDelay = false
            self.journal.urgency = .lazy
            if !self.journal.isPositionTimerArmed, !self.journal.positions.isEmpty { self.armPositionTimer() }
        }
        guard !self.journal.isEmpty else { return }
        guard let storage = self.shared.storage else {
            preconditionFailure("without a storage nothing is to be stored")
        }
        storage.submit(self.journal.takeSubmission(shard: self.index), from: self.index)
    }

    /// Bounds what a peer repeats after a crash here if its link acknowledgements were lost.
    private func armPositionTimer() {
        self.journal.isPositionTimerArmed = true
        self.eventLoop.assumeIsolated().scheduleTask(in: WriteSchedule.lazyTime * 2) { [weak self] in
            self?.journal.isPositionTimerArmed = false
            guard let self, !self.isStopping, !self.journal.positions.isEmpty else { return }
            self.journal.appendPositions()
            self.journal.urgency = .immediate
            self.beginTick()
        }
    }

    /// Sends the answers whose messages have all been acknowledged before they were stored.
    func answerDelivered() {
        guard !self.journal.deferred.isEmpty else { return }
        while let promise = self.journal.deferred.takeSatisfied() {
            // It also promises the ordered changes that were submitted before.
            if self.journal.isUnconfirmed || !self.journal.earlierPromises.isEmpty {
                self.journal.earlierPromises.append(promise)
                continue
            }
            self.journal.releasePositions(of: promise)
            let barrier: UInt64 = max(promise.barrier, self.journal.barrier)
            if self.journal.open[barrier]?.append(promise) == nil { self.fulfill(promise, isStored: true) }
        }
    }

    private func endDeferringTick() {
        guard self.journal.mayDefer, !self.isStopping else { return self.journal.stopDeferring() }
        let promise: StoragePromise? = self.journal.takePromiseToDefer()
        let allowance: TimeAmount = self.journal.policy.allowance
        // The messages have only just been written to their clients, however long the tick was.
        self.journal.deferred.endTick(promise, allowance: allowance, now: self.eventLoop.now)
        self.journal.takeLate(now: self.now)
        guard !self.journal.isTimerArmed, let due = self.journal.deferred.timerDue else { return }
        self.journal.isTimerArmed = true
        self.eventLoop.assumeIsolated().scheduleTask(deadline: due) {
            self.journal.isTimerArmed = false
            if !self.journal.deferred.isEmpty { self.beginTick() }
        }
    }

    /// How acknowledgements wait for the other shards that get the current messages, and which shards these are.
    func takeTie() -> (tie: StorageTie, shards: UInt64)? {
        let awaited: UInt64 = exchange(&self.journal.awaitedShards, with: 0)
        let shards: UInt64 = awaited | exchange(&self.journal.confirmingShards, with: 0)
        guard shards != 0, let promise: StoragePromise = self.journal.promise else { return nil }
        // If this tick writes anyway, the other shards join that write instead of causing a second one.
        guard awaited == 0, !self.journal.isUrgent, !self.journal.hasUndeferred, self.journal.mayDefer else {
            return (.group(self.addGroup(parts: shards.nonzeroBitCount + 1)), shards)
        }
        promise.openShards += shards.nonzeroBitCount
        let bound = NIOLoopBound(promise, eventLoop: self.eventLoop)
        return (.confirmation(bound, skipsWriteDelay: self.journal.skipsWriteDelay), shards)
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
        self.journal.urgency = .immediate
        let group = self.addGroup(parts: 2, source: self.index)
        self.shared.mailboxes[target].post(.command { $0.join(group) })
        self.beginTick()
    }

    /// As `leaveStored`, for a session that is not stored yet: its messages are stored together with their receipts.
    /// The target must `join` the group before it changes the session.
    func leaveArrived(_ session: Session, to target: Int) -> StorageGroup? {
        guard self.journal.arriving.remove(session.slot) != nil else { return nil }
        self.beginTick()
        self.journal.urgency = .immediate
        return target == self.index ? nil : self.addGroup(parts: 2, source: self.index)
    }

    /// An arriving session has got messages already.
    func noteEarly(_ session: Session) {
        guard self.shared.storage != nil, !session.state.log.isEmpty else { return }
        self.journal.arriving.insert(session.slot)
    }

    private func addGroup(parts: Int, source: Int? = nil) -> StorageGroup {
        self.journal.lastGroup += 1
        let group = StorageGroup(number: self.journal.lastGroup << 6 | UInt64(self.index), parts: parts, source: source)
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
        let hasFailedPart: Bool = promise.submittedPart.take()?.outcome == .failed
        promise.outcome = isStored && !hasFailedPart ? .stored : .failed
        let afterwards = exchange(&promise.afterwards, with: [])
        promise.releaseConnections()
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
        if entry.qos == .atLeastOnce, entry.share == 0, session.connection?.isParked == false,
            !session.isQueuingUnacknowledged
        {
            if self.now >= session.roundTrip.nextSample { self.beginSample(of: entry.message, session) }
            if session.roundTrip.value <= self.journal.policy.limit, !self.journal.isUrgent,
                self.journal.deferred.add(
                    delivery,
                    { MessageRecord.append(message, qos: message.qos, to: &$0) }
                )
            {
                session.state.lastDeferred = entry.message
                return self.beginTick()
            }
        }
        self.storeUndeferred(delivery, record: self.delivery.storedRecord(of: message), of: session)
        if entry.qos == .exactlyOnce { self.sendWhenStored(session, entry.message) }
    }

    /// Stores a new delivery. At QoS 1, those of other sessions stay deferred.
    func storeUndeferred(_ delivery: Stored.Delivery, record: [UInt8], of session: Session) {
        guard delivery.qos == QoS.atLeastOnce.rawValue else {
            return self.store(.enqueue(delivery, record: record))
        }
        // After a crash, a session must not have a message without those before it.
        if self.journal.deferred.mayHold(session.state.lastDeferred) { self.journal.stopDeferring() }
        if session.isQueuingUnacknowledged, let bridge: BridgeSession = session.bridge {
            bridge.firstUnacknowledged = min(bridge.firstUnacknowledged, delivery.message)
            self.journal.transientCount += 1
        } else {
            self.journal.hasUndeferred = true
        }
        self.journal.entries.append(.enqueue(delivery, record: record))
        self.beginTick()
    }

    @inline(never)
    private func beginSample(of message: UInt64, _ session: Session) {
        session.roundTrip.beginSample(of: message, now: self.now)
        self.journal.policy.note(roundTrip: session.roundTrip.value)
    }

    @inline(never)
    private func endSample(of session: Session) {
        session.roundTrip.endSample(now: self.now)
        self.journal.policy.note(roundTrip: session.roundTrip.value)
    }

    /// Calls `body` when a peer may forget the messages that it has sent so far: each is stored or acknowledged.
    ///
    /// - Parameter isExact: some are QoS 2, so the position must be stored in one step with them.
    func whenPeerMayForget(through position: PeerPosition?, isExact: Bool, _ body: @escaping () -> Void) {
        let promise: StoragePromise = self.awaitStorage()
        if let position { promise.positions.append(position) }
        if isExact { self.journal.stopDeferring() } else { promise.peerWaits += 1 }
        if exchange(&self.journal.hasPeerWriteRequest, with: false) { self.skipWriteDelay() }
        self.whenComplete(promise, body)
    }

    /// A QoS 2 message is sent only when it is stored.
    func sendWhenStored(_ session: Session, _ number: UInt64) {
        self.whenStored {
            session.state.log.storedThrough = max(session.state.log.storedThrough, number)
            session.connection?.pump()
        }
    }

    /// Calls `body` when everything that this tick submits is stored, however many attempts that takes.
    func whenStored(_ body: @escaping () -> Void) {
        self.skipWriteDelay()
        self.whenComplete(self.awaitStorage(), body)
    }

    private func whenComplete(_ promise: StoragePromise, _ body: @escaping () -> Void) {
        promise.afterwards.append {
            guard !promise.isPartial else { return self.whenComplete(promise, body) }
            if promise.outcome == .stored { return body() }
            // A stopping node gets no replica any more, and each new attempt would keep its writer running.
            if !self.isStopping { self.whenStored(body) }
        }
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
        // These may be QoS 0 or 2, or dropped messages, which should not come back.
        self.journal.urgency = max(self.journal.urgency, .batched)
    }

    /// A stored message is delivered or dropped.
    @inline(__always)
    func storeFinished(_ message: UInt64, of session: Session) {
        let number = session.state.storedNumber
        // This may overtake deferred deliveries, as it is none of them.
        if !self.journal.deferred.finish(session: number, message: message) {
            self.journal.entries.append(.delete(.delivery(session: number, message: message)))
            if session.isBridge, message >= session.bridge?.firstUnacknowledged ?? .max {
                self.journal.transientCount += 1
            }
        }
        self.beginTick()
        if message == session.roundTrip.sampledMessage { self.endSample(of: session) }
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
