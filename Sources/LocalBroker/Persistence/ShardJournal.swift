import NIOCore
import Protocol

/// What a `ShardJournal` has collected, and who waits for it.
struct PendingWrites {
    fileprivate var entries: [JournalEntry] = []
    /// The promise that everything collected so far will be stored.
    fileprivate(set) var promise: StoragePromise?
    fileprivate var reads: [TailRead] = []
    /// Groups that tie this submission to those of other shards: all are stored together or not at all.
    fileprivate var groups: [StorageGroup] = []
    fileprivate var deferred = DeferredDeliveries<StoragePromise>()
    fileprivate var policy = DeferralPolicy()
    fileprivate var urgency: WriteUrgency = .lazy
    /// How many of the entries need only the urgency `background`.
    fileprivate var backgroundCount: Int = 0
    /// How many of the entries need only the urgency `transient`.
    fileprivate var transientCount: Int = 0
    /// This tick has deliveries that overtake the deferred ones.
    fileprivate var hasUndeferred: Bool = false
    /// The last ticket that every deferred promise must wait for.
    fileprivate var barrier: UInt64 = 0
    /// Link positions, one for each peer, up to which every delivery is finished or submitted. Storing them can wait
    /// for another write, because a peer does not resend acknowledged messages, and a restarted node lets the peer
    /// resume at a position later than the stored one.
    fileprivate var positions: [PeerPosition] = []
    fileprivate var isPositionTimerArmed: Bool = false
    /// Promises of earlier ticks whose deliveries are not deferred any more.
    fileprivate var earlierPromises: [StoragePromise] = []
    /// This tick has an ordered change: one that must be stored at once, and in order with all others.
    fileprivate var isUrgent = false
    /// An ordered change was submitted since the last ticket, or that ticket's write has failed.
    fileprivate var isUnconfirmed = false
    fileprivate var isTimerArmed = false
    /// The promises of earlier submissions, by number.
    fileprivate var open: [UInt64: [StoragePromise]] = [:]
    /// Partial promises that `whenStored` still waits for, in order.
    fileprivate var partial: CircularBuffer<(number: UInt64, promise: StoragePromise)> = .init(initialCapacity: 1)
    fileprivate let subscriberWaits: SubscriberWaits = SubscriberWaits()
    fileprivate var lastNumber: UInt64 = 0
    fileprivate var lastGroup: UInt64 = 0
    /// The highest number of a stored message on this shard.
    fileprivate var lastMessage: UInt64 = 0
    /// How many messages this process has stored on this shard.
    fileprivate(set) var messageCount: UInt64 = 0
    /// Shards that must store this tick's messages for their sessions; one bit for each.
    var awaitedShards: UInt64 = 0
    /// Like `awaitedShards`, for clients' QoS 1 messages. These need no storage if their subscribers acknowledge them
    /// first.
    var confirmingShards: UInt64 = 0
    fileprivate var skipsWriteDelay: Bool = false
    /// A peer has asked that its next messages skip the write delay.
    var hasPeerWriteRequest: Bool = false
    /// The number of the last request in `WaitingPublishers` for which the outbox has skipped the write delay.
    var outboxWriteRequest: UInt64 = 0
    var writeObservers: [@Sendable () -> Void] = []
    /// The slots of arriving sessions that have queued messages. Nothing is submitted until they can be stored.
    var arriving: Set<UInt32> = []
    /// Sessions whose histories have changed since the last submission.
    var dirtyHistories: [Session] = []
    /// Sessions whose `ReceiptFingerprints` have changed since the last submission.
    var dirtyFingerprints: [Session] = []

    fileprivate var isEmpty: Bool {
        self.entries.isEmpty && self.promise == nil && self.groups.isEmpty && self.reads.isEmpty
            && self.earlierPromises.isEmpty && (!self.skipsWriteDelay || self.open.isEmpty)
    }

    /// Whether only acknowledgements to clients and peers wait for this tick.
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
            // A link acknowledgement also covers all earlier messages, so it must wait for the last ticket too.
            promise.barrier = self.lastNumber
        }
        return promise
    }

    /// Makes the link positions of a promise that is no longer deferred ready for storing. Must be called in tick
    /// order.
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
        assert(self.backgroundCount + self.transientCount <= self.entries.count, "an entry is counted at most once")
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
        submission.tickets[0].awaitsSubscribers = promises.last?.subscribers == .awaited
        swap(&submission.tickets[0].writeObservers, &self.writeObservers)
        return submission
    }
}

/// Collects one shard's changes during a tick, submits them to the `StorageWriter`, and tracks who waits for them.
///
/// An acknowledged message must survive a crash, but a shard must never block on the disk, and one sync per message
/// would be far too slow. Shards therefore only describe their changes, and a single writer commits those of all shards
/// together.
///
/// - An *entry* (`JournalEntry`) is one change. A *submission* has the entries and reads of one tick.
/// - A *promise* (`StoragePromise`) is shared by everything in a tick that waits for storage, such as a PUBACK.
/// - A *ticket* identifies a submission with promises. The writer returns it with the result.
/// - A *group* (`StorageGroup`) ties submissions of several shards into one transaction.
///
/// The invariant is that a promise is fulfilled as `stored` only when each delivery of its tick has been stored, or
/// acknowledged by its subscriber. While replicas are awaited, a delivery counts as stored only once it is replicated.
///
/// ```text
/// shard                                      storage writer                        replicas
/// store, awaitStorage
/// end of the tick: submit         ------->   SubmissionQueue: complete the groups
///                                            WriteSchedule: wait until due
///                                            PendingChanges: combine by key
///                                            write one transaction       ------->  store the batch
/// onStored: fulfill the promise   <-------   report the tickets          <-------  confirm
/// send PUBACK
/// ```
///
/// ## Deferred deliveries
///
/// A QoS 1 delivery to a subscriber with a short round trip is *deferred*: it stays in `DeferredDeliveries` for up to
/// 20 ms. If the subscriber acknowledges it in time, nothing is written, and `ShardJournal.acknowledgeDelivered` fulfills the
/// promise. An *ordered* change, one that is added with `ShardJournal.store`, must not overtake these deliveries, so it ends
/// all deferrals. A read also ends all deferrals.
///
/// ## Atomicity
///
/// A QoS 2 message must be stored in the same transaction as its receipt or link position, or a crash could lose or
/// duplicate it. The shard therefore submits nothing while a fan-out is unfinished, or while an arriving session has
/// messages that it cannot store yet (`arriving`). Deliveries on other shards join the transaction through a
/// `StorageTie`.
///
/// ## Failures
///
/// - If a write fails, its promises are fulfilled as `failed`, and their messages are not acknowledged as accepted. The
///   writer keeps the changes and retries them. `ShardJournal.whenStored` waits for a successful attempt, while
///   `ShardJournal.afterStorage` continues after the first.
/// - If the disk is full, new messages wait in the `StorageBacklog` while deletions commit. Promises are *partial*
///   until the backlog before them has been written.
/// - A crash loses the changes that were not written. Their messages were not acknowledged, so the publishers send them
///   again. A lost deletion repeats a QoS 1 delivery.
///
/// `docs/internals/write-path.md` has the timings.
struct ShardJournal {
    let shard: Shard
    private var shared: BrokerShared { self.shard.shared }

    /// Adds an ordered change, which ends all deferrals. Requires a storage.
    func store(_ entry: JournalEntry) {
        if !self.shard.pending.isUrgent { self.shard.pending.stopDeferring() }
        self.shard.pending.urgency = .immediate
        self.shard.pending.entries.append(entry)
        self.shard.beginTick()
    }

    /// Adds a change that no acknowledgement covers. It is written within a second.
    func storeInBackground(_ entry: JournalEntry) {
        self.shard.pending.entries.append(entry)
        self.shard.pending.backgroundCount += 1
        self.shard.beginTick()
    }

    /// Makes this tick's acknowledgements wait for all submitted changes, including those in the background.
    func requireWrite() {
        if !self.shard.pending.isUrgent { self.shard.pending.stopDeferring() }
        self.shard.beginTick()
    }

    /// Lets the subscribers' acknowledgements fulfill this tick's promise if its messages do not fit on the disk.
    func awaitSubscribers() {
        // An ordered tick puts the deliveries of all shards into one unit of the `StorageBacklog`.
        self.requireWrite()
        self.awaitStorage().subscribers = .awaited
    }

    /// Ends the write delay for the changes of this tick and earlier ones, because a client or a transfer is blocked on
    /// them.
    ///
    /// - Parameter atPeersToo: also for the next messages that go to each peer or to the outbox.
    func skipWriteDelay(atPeersToo: Bool = false) {
        guard self.shard.configuration.writeDelay > .zero else { return }
        self.shard.pending.skipsWriteDelay = true
        if atPeersToo { self.shared.waitingPublishers.requestWrite() }
        self.shard.beginTick()
    }

    /// Requests a read, which sees everything that was submitted before it.
    func read(_ read: TailRead) {
        self.shard.pending.reads.append(read)
        self.shard.beginTick()
    }

    /// Returns this tick's promise, which resumes the connection's acknowledgements when it is fulfilled.
    func awaitStorage(for connection: Connection) -> StoragePromise {
        let promise = self.awaitStorage()
        if promise.connections.last !== connection { promise.connections.append(connection) }
        return promise
    }

    func awaitStorage() -> StoragePromise {
        let promise = self.shard.pending.promise ?? StoragePromise()
        self.shard.pending.promise = promise
        self.shard.beginTick()
        return promise
    }

    /// Calls `body` after one attempt to store all changes so far, even if the attempt fails, so that a broken disk
    /// cannot block the caller.
    func afterStorage(ifNeeded isNeeded: Bool, _ body: @escaping () -> Void) {
        guard isNeeded else { return body() }
        self.skipWriteDelay()
        self.awaitStorage().afterwards.append(body)
    }

    /// Submits the collected changes, but only once all messages have reached their receivers. A message's deliveries
    /// and its receipt must be stored atomically.
    func submit() {
        guard self.shard.delivery.fanOuts.isEmpty, self.shard.pending.arriving.isEmpty else { return }
        while let session = self.shard.pending.dirtyHistories.popLast() {
            self.shard.reconciler.histories.store(session)
        }
        while let session = self.shard.pending.dirtyFingerprints.popLast() {
            PublisherReceipts(shard: self.shard, session: session).storeChanges()
        }
        if self.shard.pending.awaitedShards | self.shard.pending.confirmingShards != 0 {
            self.shard.delivery.postCrossShardBuffers()
        }
        if self.shared.storage != nil {
            let isWaiting =
                self.shared.waitingPublishers.isAny(now: self.shard.now) || self.shard.isDraining
                || self.shard.isStopping
            let count: UInt64 = self.shard.pending.messageCount
            self.shard.pending.policy.update(hasWaitingPublisher: isWaiting, count: count, now: self.shard.now)
        }
        if !self.shard.pending.deferred.isEmpty
            || !self.shard.pending.isUrgent && self.shard.pending.promise?.openShards ?? 0 > 0
        {
            self.endDeferringTick()
        }
        if self.shard.isStopping { self.shard.pending.appendPositions() }
        defer {
            self.shard.pending.isUrgent = false
            self.shard.pending.hasUndeferred = false
            self.shard.pending.skipsWriteDelay = false
            self.shard.pending.urgency = .lazy
            if !self.shard.pending.isPositionTimerArmed, !self.shard.pending.positions.isEmpty {
                self.armPositionTimer()
            }
        }
        guard !self.shard.pending.isEmpty else { return }
        guard let storage = self.shared.storage else {
            preconditionFailure("without a storage nothing is to be stored")
        }
        storage.submit(self.shard.pending.takeSubmission(shard: self.shard.index), from: self.shard.index)
    }

    /// Stores the link positions soon. This bounds how much a peer resends after this node crashes, if the link
    /// acknowledgements to that peer were lost.
    private func armPositionTimer() {
        self.shard.pending.isPositionTimerArmed = true
        self.shard.eventLoop.assumeIsolated().scheduleTask(in: WriteSchedule.lazyTime * 2) { [weak shard] in
            shard?.pending.isPositionTimerArmed = false
            guard let shard, !shard.isStopping, !shard.pending.positions.isEmpty else { return }
            shard.pending.appendPositions()
            shard.pending.urgency = .immediate
            shard.beginTick()
        }
    }

    /// Fulfills the promises whose deferred deliveries have all been acknowledged by their subscribers.
    func acknowledgeDelivered() {
        guard !self.shard.pending.deferred.isEmpty else { return }
        while let promise = self.shard.pending.deferred.takeSatisfied() {
            // The promise also covers the ordered changes that were submitted before it.
            if self.shard.pending.isUnconfirmed || !self.shard.pending.earlierPromises.isEmpty {
                self.shard.pending.earlierPromises.append(promise)
                continue
            }
            self.shard.pending.releasePositions(of: promise)
            let barrier: UInt64 = max(promise.barrier, self.shard.pending.barrier)
            if self.shard.pending.open[barrier]?.append(promise) == nil { self.fulfill(promise, isStored: true) }
        }
    }

    private func endDeferringTick() {
        guard self.shard.pending.mayDefer, !self.shard.isStopping else { return self.shard.pending.stopDeferring() }
        let promise: StoragePromise? = self.shard.pending.takePromiseToDefer()
        let allowance: TimeAmount = self.shard.pending.policy.allowance
        // The deferral starts now, not at the beginning of the tick, because the messages have only just been written
        // to their clients.
        self.shard.pending.deferred.endTick(promise, allowance: allowance, now: self.shard.eventLoop.now)
        self.shard.pending.takeLate(now: self.shard.now)
        guard !self.shard.pending.isTimerArmed, let due = self.shard.pending.deferred.timerDue else { return }
        self.shard.pending.isTimerArmed = true
        self.shard.eventLoop.assumeIsolated().scheduleTask(deadline: due) {
            self.shard.pending.isTimerArmed = false
            if !self.shard.pending.deferred.isEmpty { self.shard.beginTick() }
        }
    }

    /// Returns how this tick's acknowledgements wait for the other shards that receive its messages, and a bit for each
    /// such shard.
    func takeTie() -> (tie: StorageTie, shards: UInt64)? {
        let awaited: UInt64 = exchange(&self.shard.pending.awaitedShards, with: 0)
        let shards: UInt64 = awaited | exchange(&self.shard.pending.confirmingShards, with: 0)
        guard shards != 0, let promise: StoragePromise = self.shard.pending.promise else { return nil }
        // If this tick writes anyway, the other shards join that write instead of causing a second one.
        guard awaited == 0, !self.shard.pending.isUrgent, !self.shard.pending.hasUndeferred, self.shard.pending.mayDefer
        else {
            return (.group(self.addGroup(parts: shards.nonzeroBitCount + 1)), shards)
        }
        promise.openShards += shards.nonzeroBitCount
        let bound = NIOLoopBound(promise, eventLoop: self.shard.eventLoop)
        return (.confirmation(bound, skipsWriteDelay: self.shard.pending.skipsWriteDelay), shards)
    }

    /// Makes this tick's submission part of another shard's atomic write. That shard's changes to a session are then
    /// also stored before later ones made here.
    func join(_ group: StorageGroup) {
        self.shard.pending.groups.append(group)
    }

    /// Ensures that a session's changes on the shard that it moves to are stored after those made here.
    func leaveStored(_ session: Session, to target: Int) {
        guard session.state.storedNumber != 0 else { return }
        self.shard.reconciler.histories.onTransfer(of: session)
        guard target != self.shard.index else { return }
        self.shard.pending.urgency = .immediate
        let group = self.addGroup(parts: 2, source: self.shard.index)
        self.shared.mailboxes[target].post(.command { $0.journal.join(group) })
        self.shard.beginTick()
    }

    /// Like `leaveStored`, for a session that is not stored yet: its messages are stored together with their receipts.
    /// The target must `join` the group before it changes the session.
    func leaveArrived(_ session: Session, to target: Int) -> StorageGroup? {
        guard self.shard.pending.arriving.remove(session.slot) != nil else { return nil }
        self.shard.beginTick()
        self.shard.pending.urgency = .immediate
        return target == self.shard.index ? nil : self.addGroup(parts: 2, source: self.shard.index)
    }

    /// Suspends submissions if an arriving session has already queued messages.
    func noteEarly(_ session: Session) {
        guard self.shared.storage != nil, !session.state.queue.isEmpty else { return }
        self.shard.pending.arriving.insert(session.slot)
    }

    private func addGroup(parts: Int, source: Int? = nil) -> StorageGroup {
        self.shard.pending.lastGroup += 1
        let group = StorageGroup(
            number: self.shard.pending.lastGroup << 6 | UInt64(self.shard.index),
            parts: parts,
            source: source
        )
        self.shard.pending.groups.append(group)
        return group
    }

    /// Resumes the submissions that were suspended for an arriving session, whose messages are now in the journal.
    func onArrivalStored(_ session: Session) {
        if self.shard.pending.arriving.remove(session.slot) != nil { self.shard.beginTick() }
    }

    /// Fulfills the promises of these tickets with the result of their write.
    func onStored(_ tickets: [StorageWriter.Ticket], _ isStored: Bool) {
        if !isStored { self.shard.pending.isUnconfirmed = true }
        for ticket in tickets {
            if ticket.postponed != nil { self.shard.pending.isUnconfirmed = true }
            if ticket.awaitsSubscribers { self.shard.pending.subscriberWaits.end(ticket.number, isDelivered: isStored) }
            while ticket.postponed == nil, let first = self.shard.pending.partial.first, first.number <= ticket.number {
                self.shard.pending.partial.removeFirst()
                first.promise.isPartial = false
                self.fulfill(first.promise, isStored: isStored)
            }
            for promise in self.shard.pending.open.removeValue(forKey: ticket.number) ?? [] {
                promise.isPartial = isStored && ticket.postponed != nil
                if promise.subscribers == .awaited {
                    self.shard.pending.subscriberWaits.begin(promise, ticket, isStored: isStored, on: self.shard)
                }
                self.fulfill(promise, isStored: isStored && ticket.postponed != .ownMessages)
                if promise.isPartial, !promise.afterwards.isEmpty {
                    self.shard.pending.partial.append((number: ticket.number, promise: promise))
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
        self.shard.pending.lastMessage = number >> 6
    }

    func nextMessage(behind last: UInt64) -> UInt64 {
        self.shard.pending.lastMessage = max(self.shard.pending.lastMessage, last >> 6) + 1
        self.shard.pending.messageCount &+= 1
        return self.shard.pending.lastMessage << 6 | UInt64(self.shard.index)
    }

    /// Stores the last message of a session's queue.
    func storeLastDelivery(_ message: MessageView, of session: Session) {
        guard let entry = session.state.queue.last else { return }
        let delivery = Stored.Delivery(entry, session)
        // A share group's message is not deferred, because it may move to another member, and the move must be stored
        // atomically.
        if entry.qos == .atLeastOnce, entry.share == 0, session.connection?.isParked == false,
            !session.isQueuingUnacknowledged
        {
            if self.shard.now >= session.roundTrip.nextSample { self.beginSample(of: entry.message, session) }
            if session.roundTrip.value <= self.shard.pending.policy.limit, !self.shard.pending.isUrgent,
                self.shard.pending.deferred.add(delivery, { MessageRecord.append(message, qos: message.qos, to: &$0) })
            {
                session.state.lastDeferred = entry.message
                return self.shard.beginTick()
            }
        }
        self.storeUndeferred(delivery, record: self.shard.delivery.storedRecord(of: message), of: session)
        if entry.qos == .exactlyOnce { self.sendWhenStored(session, entry.message) }
    }

    /// Stores a new delivery without deferring it. At QoS 1, the deliveries of other sessions stay deferred.
    func storeUndeferred(_ delivery: Stored.Delivery, record: [UInt8], of session: Session) {
        guard delivery.qos == QoS.atLeastOnce.rawValue else {
            return self.store(.enqueue(delivery, record: record))
        }
        // A delivery must not be stored before the session's earlier deliveries, or a crash could leave a gap.
        if self.shard.pending.deferred.mayHold(session.state.lastDeferred) { self.shard.pending.stopDeferring() }
        if session.isQueuingUnacknowledged, let bridge: BridgeSession = session.bridge {
            bridge.firstUnacknowledged = min(bridge.firstUnacknowledged, delivery.message)
            self.shard.pending.transientCount += 1
        } else {
            self.shard.pending.hasUndeferred = true
        }
        self.shard.pending.entries.append(.enqueue(delivery, record: record))
        self.shard.beginTick()
    }

    @inline(never)
    private func beginSample(of message: UInt64, _ session: Session) {
        session.roundTrip.beginSample(of: message, now: self.shard.now)
        self.shard.pending.policy.note(roundTrip: session.roundTrip.value)
    }

    @inline(never)
    private func endSample(of session: Session) {
        session.roundTrip.endSample(now: self.shard.now)
        self.shard.pending.policy.note(roundTrip: session.roundTrip.value)
    }

    /// Calls `body` when a peer may delete the messages that it has sent so far, because each is stored or
    /// acknowledged.
    ///
    /// - Parameter isExact: some messages have QoS 2, so the position must be stored atomically with them.
    func whenPeerMayForget(through position: PeerPosition?, isExact: Bool, _ body: @escaping () -> Void) {
        let promise: StoragePromise = self.awaitStorage()
        if let position { promise.positions.append(position) }
        if isExact { self.shard.pending.stopDeferring() } else { promise.peerWaits += 1 }
        if exchange(&self.shard.pending.hasPeerWriteRequest, with: false) { self.skipWriteDelay() }
        self.whenComplete(promise, body)
    }

    /// Allows the session's QoS 2 messages up to `number` to be sent once they are stored.
    func sendWhenStored(_ session: Session, _ number: UInt64) {
        self.whenStored {
            session.state.queue.storedThrough = max(session.state.queue.storedThrough, number)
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
            // Do not retry while stopping: the node gets no new replica, and each further attempt would keep its writer
            // running.
            if !self.shard.isStopping { self.whenStored(body) }
        }
    }

    /// Calls `done` when all of a session's changes are stored, or at once if it is not a stored session.
    func whenStored(_ session: Session, _ done: @escaping () -> Void) {
        guard session.state.storedNumber != 0 else { return done() }
        self.whenStored(done)
    }

    /// Stores the progress of a session's deliveries.
    @inline(__always)
    func storeChanges(of session: Session) {
        guard session.state.queue.hasChanges else { return }
        self.storeSomeChanges(of: session)
    }

    private func storeSomeChanges(of session: Session) {
        for change in session.state.queue.changes {
            switch change {
            case .finished(let message): self.storeFinished(message, of: session)
            case .received(let entry): self.store(.put(.delivery(Stored.Delivery(entry, session))))
            }
        }
        session.state.queue.forgetChanges()
        // The finished messages may be QoS 0 or 2 deliveries or dropped messages, which a crash should not bring back.
        self.shard.pending.urgency = max(self.shard.pending.urgency, .batched)
    }

    /// Deletes a stored delivery that has been acknowledged or dropped.
    @inline(__always)
    func storeFinished(_ message: UInt64, of session: Session) {
        let number = session.state.storedNumber
        // This deletion may overtake the deferred deliveries, because it concerns none of them.
        if !self.shard.pending.deferred.finish(session: number, message: message) {
            self.shard.pending.entries.append(.delete(.delivery(session: number, message: message)))
            if session.isBridge, message >= session.bridge?.firstUnacknowledged ?? .max {
                self.shard.pending.transientCount += 1
            }
        }
        self.shard.beginTick()
        if message == session.roundTrip.sampledMessage { self.endSample(of: session) }
    }

    /// - Returns: false if the session is not stored.
    @discardableResult
    func storeReceipt(_ packetID: UInt16, of session: Session) -> Bool {
        guard session.state.storedNumber != 0 else { return false }
        self.shard.forgetConfirmation(of: session)
        self.store(.put(.receipt(Stored.Receipt(session: session.state.storedNumber, packetID: packetID))))
        return true
    }

    func forgetReceipt(_ packetID: UInt16, of session: Session) {
        guard session.state.storedNumber != 0 else { return }
        if session.state.received.count == 0 { self.shard.forgetConfirmation(of: session) }
        self.store(.delete(.receipt(session: session.state.storedNumber, packetID: packetID)))
    }
}
