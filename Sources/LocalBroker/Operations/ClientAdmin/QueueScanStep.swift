import NIOCore
import Protocol

/// Carries out one step of a `QueueScan`: the messages in memory, and then one page of the tail.
///
/// Owned by the event loop of the session's shard.
final class QueueScanStep {
    private static let pageCountMax: Int = 4_000
    private static let pageBytesMax: Int = 2 << 20
    /// The maximum size of the listed messages. It keeps a response to a peer within its size limit, even if every byte
    /// has to be escaped.
    private static let listedBytesMax: Int = 64 << 10

    private let scan: QueueScan
    private let session: Session
    private let shard: Shard
    /// Nil to select all of the session's messages.
    private let shares: Set<UInt16>?
    private let done: @Sendable (QueueScan.Outcome) -> Void
    private var position: QueueScan.Position
    private var part: QueueScan.Part = QueueScan.Part()
    private var listedBytes: Int = 0

    init(_ scan: QueueScan, of session: Session, on shard: Shard, done: @escaping @Sendable (QueueScan.Outcome) -> Void)
    {
        self.scan = scan
        self.session = session
        self.shard = shard
        self.shares = QueueScan.isGroup(scan.queue) ? session.shares(ofGroup: scan.queue) : nil
        self.done = done
        self.position = scan.position ?? QueueScan.Position(after: 0, through: session.state.queue.lastMessage)
    }

    private var isStored: Bool { self.session.state.storedNumber != 0 }

    private var isFull: Bool { self.part.messages.count >= self.scan.limit || self.listedBytes >= Self.listedBytesMax }

    func run() {
        guard self.session.hasSettledQueue, !self.session.isReadingTail else { return self.done(.busy) }
        self.shard.beginTick()
        if self.scan.purges { self.purgeMemory() } else { self.listMemory() }
        if self.isFull { return self.finish(hasMore: true) }
        if self.advanceToTail() { self.readPage() } else { self.finish(hasMore: false) }
    }

    /// An alternative to `run` that returns at once and sends nothing to the client.
    func purgeMemoryOnly() -> QueueScan.Part {
        self.purgeMemory()
        self.completePart(hasMore: self.advanceToTail())
        return self.part
    }

    /// Returns whether the tail has messages to examine.
    private func advanceToTail() -> Bool {
        let tail = self.session.state.queue.tail
        self.position.after = max(self.position.after, tail.after)
        return tail.count > 0 && self.position.after < self.position.through
    }

    private func finish(hasMore: Bool) {
        self.completePart(hasMore: hasMore)
        self.session.connection?.pump()
        self.shard.journal.afterStorage(ifNeeded: self.part.deleted > 0 && self.isStored) {
            self.done(.part(self.part))
        }
    }

    private func completePart(hasMore: Bool) {
        self.part.next = hasMore ? self.position : nil
        self.shard.drops.noteDiscarded(
            self.part.deleted,
            of: self.session,
            self.scan.expiredBy == nil ? .deleted : .messageExpired
        )
        if self.part.deleted > 0 { self.shard.journal.storeChanges(of: self.session) }
    }

    private func selects(_ entry: SessionQueue.Entry, _ record: RecordView) -> Bool {
        guard entry.state != .done, self.shares?.contains(entry.share) != false else { return false }
        guard self.scan.makesRoom else { return self.scan.matches(record) }
        guard entry.state == .waiting else { return false }
        // Skip a bridge's retained messages. The bridge must remember those that it drops, and only `BridgeQueue`
        // records them.
        if !(self.session.isBridge && entry.retain), self.scan.matches(record) { return true }
        let expiry = MessageRecord.expiry(of: record)
        if expiry != 0, self.part.earliestExpiry == 0 || expiry < self.part.earliestExpiry {
            self.part.earliestExpiry = expiry
        }
        return false
    }

    private func isAhead(_ entry: SessionQueue.Entry) -> Bool {
        !self.isStored || entry.message > self.position.after && entry.message <= self.position.through
    }

    private func list(_ entry: SessionQueue.Entry, _ record: RecordView) {
        let message = QueuedMessage(entry, record: record)
        self.part.messages.append(message)
        self.listedBytes += (message.topic?.utf8.count ?? 0) + message.payloadStart.count
        self.listedBytes += self.session.clientID.text.utf8.count
    }

    // MARK: Memory

    private func listMemory() {
        let log: SessionQueue = self.session.state.queue
        let skipped: Int = self.isStored ? 0 : Int(clamping: self.position.after)
        for entry in log.entries.lazy.filter({ $0.state != .done }).dropFirst(skipped) where self.isAhead(entry) {
            if self.isFull { return }
            log.withRecord(of: entry) { if self.selects(entry, $0) { self.list(entry, $0) } }
            self.position.after = self.isStored ? entry.message : self.position.after + 1
        }
    }

    private func purgeMemory() {
        // Messages that have been sent to a connected client are kept, because they count against its window.
        let sent: Int = self.session.connection == nil ? 0 : self.session.state.queue.resendIndex
        var released: [SessionQueue.Entry] = []
        var last: UInt64 = self.position.after
        var log: SessionQueue = exchange(&self.session.state.queue, with: SessionQueue())
        log.removeAll { index, entry, record in
            guard self.isAhead(entry) else { return false }
            last = max(last, entry.message)
            guard self.selects(entry, record) else { return false }
            guard index >= sent, entry.state != .awaitingComplete else {
                self.part.kept += 1
                return false
            }
            self.part.deleted += 1
            if self.mayBeHeldByClient(entry) { released.append(entry) }
            return true
        }
        self.session.state.queue = log
        self.position.after = last
        self.onDeleted(releasing: released)
    }

    /// Whether the client may hold the packet identifier, and so would mistake a later message for a duplicate.
    private func mayBeHeldByClient(_ entry: SessionQueue.Entry) -> Bool {
        guard entry.qos == .exactlyOnce, entry.packetID != 0 else { return false }
        return entry.state == .awaitingReceived || self.session.bridge?.mayHaveSentWaiting == true
    }

    private func onDeleted(releasing entries: [SessionQueue.Entry]) {
        guard self.part.deleted > 0 else { return }
        self.shard.provisional.willRemoveMessages(of: self.session)
        if self.session.connection == nil, !self.scan.makesRoom { self.session.state.retainedCredit = RetainedCredit() }
        for entry in entries where entry.state == .awaitingReceived || self.session.bridge?.needsRelease() == true {
            OwedReleases(shard: self.shard, session: self.session).insert(entry.packetID)
        }
        if !entries.isEmpty { self.session.connection?.sendOwedReleases() }
    }

    // MARK: The tail

    private func readPage() {
        // Nothing else may take messages out of the tail until the page has been handled.
        self.session.isReadingTail = true
        let number: UInt64 = self.session.state.storedNumber
        let bound = NIOLoopBound(self, eventLoop: self.shard.eventLoop)
        let mailbox: ShardMailbox = self.shard.shared.mailboxes[self.shard.index]
        let isExact: Bool = !self.scan.purges && self.scan.topicFilter == nil && self.scan.queuedBefore == nil
        var read = TailRead(
            session: number,
            after: self.position.after,
            countMax: isExact && self.shares == nil ? self.scan.limit : Self.pageCountMax,
            bytesMax: Self.pageBytesMax,
            includesPostponed: true
        ) { page in
            mailbox.post(.command { _ in bound.value.onRead(page, number: number) })
        }
        read.wantsRecord = { [shares = self.shares, needsRecords = self.scan.needsRecords] in
            needsRecords && shares?.contains($0.share) != false
        }
        self.shard.journal.read(read)
    }

    private func onRead(_ page: [StoredMessage], number: UInt64) {
        self.session.isReadingTail = false
        // The next step finds out where the session has gone.
        guard self.session.hasSettledQueue, self.session.state.storedNumber == number else {
            return self.finish(hasMore: true)
        }
        var released: [SessionQueue.Entry] = []
        for message in page where message.delivery.message <= self.position.through && !self.isFull {
            self.position.after = message.delivery.message
            guard let entry = SessionQueue.Entry(message.delivery) else { continue }
            // The pointer does not leave the closure.
            message.withRecord { (record: RecordView) -> Void in
                guard self.selects(entry, record) else { return }
                guard self.scan.purges else { return self.list(entry, record) }
                self.session.state.queue.removeInTail(entry)
                self.part.deleted += 1
                if self.mayBeHeldByClient(entry) { released.append(entry) }
            }
        }
        self.onDeleted(releasing: released)
        let last: UInt64 = page.last?.delivery.message ?? .max
        self.finish(
            hasMore: self.position.after < self.position.through && (self.isFull || last < self.position.through)
        )
    }
}

@available(*, unavailable)
extension QueueScanStep: Sendable {}

extension Session {
    /// Whether no migration, merge or transfer of jobs is using the queue.
    var hasSettledQueue: Bool {
        self.lifecycle.isSettled && self.occasional.sink == nil && self.cutover == nil
            && self.jobsInTransit == nil
    }
}

extension SessionQueue {
    /// Removes unfinished messages from memory, without allocating for each of them.
    ///
    /// - Parameter isRemoved: gets the index that an entry had before the call. The record is valid only during the
    ///   call.
    fileprivate mutating func removeAll(where isRemoved: (Int, Entry, RecordView) -> Bool) {
        func decide(_ offset: Int, in log: borrowing SessionQueue) -> Bool {
            var result: Bool = false
            let entry: Entry = log.entry(offset)
            if entry.state != .done { log.withRecord(of: entry) { result = isRemoved(offset, entry, $0) } }
            return result
        }
        // The kept messages move to the end in their order, which leaves the removed ones as the oldest.
        var count: Int = 0
        let start: CircularBuffer<Entry>.Index = self.entries.startIndex
        for offset in ((self.inFlight + self.dropped)..<self.entries.count).reversed() {
            if decide(offset, in: self) {
                count += 1
            } else if count > 0 {
                let index: CircularBuffer<Entry>.Index = self.entries.index(start, offsetBy: offset)
                self.entries.swapAt(index, self.entries.index(index, offsetBy: count))
            }
        }
        for _ in 0..<count { self.markOldestDropped() }
        // Iterate backwards, because finishing the first entry shifts the others.
        for offset in (0..<self.inFlight).reversed() where decide(offset, in: self) {
            self.finish(self.entries.index(self.entries.startIndex, offsetBy: offset))
        }
        guard count > 0 else { return }
        self.releaseDropped()
        if self.records.count > 2 * self.heldBytes + 4096 { self.compact() }
    }
}
