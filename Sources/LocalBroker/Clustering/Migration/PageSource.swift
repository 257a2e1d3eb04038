import NIOCore
import Protocol

/// Reads the queue of a fenced, stored session in pages, while new messages still join its end.
///
/// The queue stays complete, so the migration can be rolled back, unless messages have been released: deleted here
/// because they are durable at the destination.
///
/// Owned by the link loop.
final class PageSource {
    private struct Request {
        let bytes: Int
        let done: (_ page: SessionQueue, _ isCaughtUp: Bool) -> Void
    }

    private static let countMax: Int = 2_000
    private static let remainderReadBytes: Int = 1 << 20
    /// After this many messages have been read but not released, the destination is assumed not to release any.
    private static let unreleasedMax: Int = 400_000

    private let shard: Shard
    private let session: Session
    private let cutover: MigrationCutover
    private(set) var releases: Bool
    /// The number of the last waiting message that was read. An index would shift when the oldest ones are dropped.
    private(set) var cursor: UInt64 = 0
    /// How many entries in flight were read. These do not change while the session is fenced.
    private var inFlightRead: Int = 0
    /// Messages with higher numbers arrived after the session was captured.
    private var end: UInt64 = .max
    /// The open requests. The first one is being served.
    private var requests: CircularBuffer<Request> = CircularBuffer(initialCapacity: 4)
    /// The deliveries at the start of the tail that have been read but not released.
    private var unreleased: CircularBuffer<Stored.Delivery> = CircularBuffer(initialCapacity: 1)
    /// Nil unless the destination is in this process.
    private var loans: PayloadLoans?

    init(_ session: Session, _ cutover: MigrationCutover, shard: Shard, releases: Bool, lends: Bool) {
        self.loans = lends ? PayloadLoans() : nil
        self.shard = shard
        self.session = session
        self.cutover = cutover
        self.releases = releases && session.state.expirySeconds > 0
        if self.releases { session.state.queue.moveToTail(memory: 0) } else { shard.tails.shrinkQueue(of: session) }
    }

    private var isActive: Bool { self.session.cutover === self.cutover && !self.cutover.hasLeft }

    /// Calls `body` from the mailbox, unless the migration has ended by then.
    func later(_ body: @escaping () -> Void) {
        let bound = NIOLoopBound((source: self, body: body), eventLoop: self.shard.eventLoop)
        self.shard.shared.mailboxes[self.shard.index].post(
            .command { _ in
                if bound.value.source.isActive { bound.value.body() }
            }
        )
    }

    /// Reads the next messages, which exceed `bytes` by less than one message. Requests are served in order.
    func read(bytes: Int, _ done: @escaping (_ page: SessionQueue, _ isCaughtUp: Bool) -> Void) {
        guard self.isActive else { return }
        self.requests.append(Request(bytes: max(1, bytes), done: done))
        if self.requests.count == 1 { self.later { self.serve() } }
    }

    func encode(_ page: SessionQueue) -> ByteBuffer {
        SessionImage.encode(messages: page) { self.loans?.lend($0) }
    }

    /// Reads all messages that were not sent in a page. The session must have stopped accepting messages, and the
    /// destination must have stored all pages.
    func readRemainder(after earlier: SessionQueue = SessionQueue(), _ done: @escaping (SessionQueue) -> Void) {
        self.loans = nil
        self.end = min(self.end, self.session.state.queue.lastMessage)
        var messages: SessionQueue = earlier
        self.read(bytes: Self.remainderReadBytes) { page, isCaughtUp in
            page.forEachUnfinished { entry, record in _ = messages.add(migrated: record, entry) }
            if isCaughtUp { done(messages) } else { self.readRemainder(after: messages, done) }
        }
    }

    /// Deletes messages that are durable at the destination.
    func release(through number: UInt64) {
        guard self.isActive, let first = self.unreleased.first, first.message <= number else { return }
        if let provisional = self.session.state.provisional, provisional.inherited.count > 0 {
            self.session.state.provisional = provisional.inheriting(SessionQueue())
            self.shard.provisional.storeMark(of: self.session)
        }
        self.session.state.queue.hasGaps = true
        while let delivery = self.unreleased.first, delivery.message <= number {
            self.unreleased.removeFirst()
            self.session.state.queue.removeFromTail(delivery)
            self.shard.journal.store(.delete(.delivery(session: delivery.session, message: delivery.message)))
        }
    }

    /// Discards the open requests, whose callbacks may refer to this object.
    func cancel() {
        self.requests.removeAll()
    }

    private func serve() {
        guard let bytes = self.requests.first?.bytes else { return }
        let (page, hasMore) = self.readMemory(bytes: bytes)
        let tail: SessionQueue.Tail = self.session.state.queue.tail
        let last: UInt64 = min(self.end, self.session.state.queue.lastMessage)
        let hasTail: Bool = tail.count > 0 && self.cursor < last
        guard page.isEmpty, hasTail else { return self.respond(page, isCaughtUp: !hasMore && !hasTail) }
        let expected: Int = bytes / (tail.bytes / tail.count + SessionQueue.entryBytes) + 1
        let mailbox: ShardMailbox = self.shard.shared.mailboxes[self.shard.index]
        let source: NIOLoopBound<PageSource> = NIOLoopBound(self, eventLoop: self.shard.eventLoop)
        self.shard.journal.read(
            TailRead(
                session: self.session.state.storedNumber,
                after: max(self.cursor, tail.after),
                countMax: min(expected, tail.count, Self.countMax),
                bytesMax: bytes,
                includesPostponed: true,
                payloads: self.shard.shared.storage?.payloads
            ) { messages in
                mailbox.post(.command { _ in source.value.onRead(messages, bytes: bytes, last: last) })
            }
        )
    }

    private func readMemory(bytes: Int) -> (page: SessionQueue, hasMore: Bool) {
        let queue: SessionQueue = self.session.state.queue
        let waiting: Range<Int> = (queue.inFlight + queue.dropped)..<queue.entries.count
        var next: Int = SortedList<UInt64>.partition(waiting) { queue.entry($0).message <= self.cursor }
        var page: SessionQueue = SessionQueue()
        while self.inFlightRead < queue.inFlight || next < waiting.upperBound {
            guard page.byteCount < bytes, page.entries.count < Self.countMax else { return (page, true) }
            let isInFlight: Bool = self.inFlightRead < queue.inFlight
            let entry: SessionQueue.Entry = queue.entry(isInFlight ? self.inFlightRead : next)
            if isInFlight {
                self.inFlightRead += 1
            } else {
                next += 1
                self.cursor = entry.message
            }
            guard entry.state != .done, entry.qos != .atMostOnce else { continue }
            queue.withRecord(of: entry) { _ = page.add(migrated: $0, entry) }
        }
        return (page, false)
    }

    /// - Parameter last: the highest message number when the read was issued.
    private func onRead(_ messages: [StoredMessage], bytes: Int, last: UInt64) {
        guard self.isActive else { return }
        var page: SessionQueue = SessionQueue()
        let wanted: ArraySlice<StoredMessage> = messages.prefix { $0.delivery.message <= last }
        if wanted.isEmpty { self.cursor = last }
        for message in wanted {
            // The read returns messages that wait for disk space regardless of its limits, so check the size here.
            guard page.byteCount < bytes else { break }
            self.cursor = message.delivery.message
            guard !self.cutover.storedOutsideQueue.contains(self.cursor) else { continue }
            if self.releases { self.unreleased.append(message.delivery) }
            guard var entry = SessionQueue.Entry(message.delivery), entry.qos != .atMostOnce else { continue }
            entry.state = .waiting
            entry.length = UInt32(message.withRecord(\.count))
            // The record is copied during the call. A corrupt one is skipped, as it would be before delivery.
            message.withRecord { _ = page.add(migrated: $0, entry) }
        }
        if self.unreleased.count > Self.unreleasedMax {
            self.releases = false
            self.unreleased = CircularBuffer(initialCapacity: 1)
        }
        self.respond(page, isCaughtUp: self.cursor >= last)
    }

    private func respond(_ page: SessionQueue, isCaughtUp: Bool) {
        guard let request = self.requests.popFirst() else { return }
        if !self.requests.isEmpty { self.later { self.serve() } }
        request.done(page, isCaughtUp)
    }
}

@available(*, unavailable)
extension PageSource: Sendable {}
