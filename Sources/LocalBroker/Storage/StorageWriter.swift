import Logging
import NIOCore
import Support
import Synchronization

/// Writes the shards' changes. All that come during one write are written together in the next.
///
/// Shards submit changes and are told the result by their mailboxes; one task writes. If the storage fails nothing is
/// forgotten: the changes are tried again together with new ones, and whoever waits is told of each failure.
final class StorageWriter: Sendable {
    /// Identifies who must be told when a submission is stored, or is not.
    struct Ticket: Sendable {
        var shard: Int
        var number: UInt64
        /// Set if the write omits messages for lack of disk space. This ticket or a later one of the same shard is
        /// reported again, without this mark, when they are written.
        var postponed: Postponed?
    }

    enum Postponed: Sendable {
        /// The submission itself is written in full.
        case earlierMessages
        case ownMessages
    }

    /// The changes of one write, who waits for them, and what to read afterwards.
    private struct Batch {
        var changes: [StorageChange]
        var tickets: [Ticket]
        var reads: [TailRead]
        /// Nil without copies.
        var feed: CopyFeed?
        var copied: StoredBatch?
        var needsSync: Bool
    }

    private struct State {
        /// Submissions that may be written, in order.
        var arrived: [StorageSubmission] = []
        var submissions: SubmissionQueue
        /// Nil without copies.
        var feed: CopyFeed?
        /// Something may have been written without copies.
        var hasBegun = false
        /// Nothing is written before `release`.
        var isHeld = false
        var isClosing = false
        var isFailing = false
        var needsSync: Bool = false
        var statistics = StorageStatistics()
    }

    /// How many deliveries of ended sessions are deleted at a time, and how many reads may be used to find them.
    private static let tailCount = 1000
    private static let tailReadsMax: Int = 64

    private let storage: any Storage
    /// Nil unless the storage is a data directory.
    let space: SpaceGuard?
    private let sync: StorageSync
    private let logger: Logger
    /// The time between two attempts.
    private let retryTime: Duration
    private let state: Mutex<State>
    /// The last batch for copies that was made; 0 without copies. What is submitted now comes in a later one.
    let cutBatch = Atomic<UInt64>(0)
    /// Used by the writing task, and before that by the start. Shards only append to a list, and need not wait while
    /// changes are sorted.
    private let pending = Mutex(PendingChanges())
    /// Used by the writing task: who waits for changes that are not written yet.
    private let delayed: Mutex<(delay: WriteDelay, tickets: [Ticket])>
    private let bell = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))

    /// - Parameter shards: how many shards submit changes.
    init(
        storage: any Storage,
        sync: StorageSync,
        shards: Int,
        delayMilliseconds: Int = 0,
        retryTime: Duration = .seconds(1),
        space: SpaceGuard? = nil,
        logger: Logger
    ) {
        self.storage = storage
        self.space = space
        self.sync = sync
        self.delayed = Mutex((WriteDelay(milliseconds: delayMilliseconds), []))
        self.retryTime = retryTime
        self.logger = logger
        self.state = Mutex(State(submissions: SubmissionQueue(shards: shards)))
    }

    var statistics: StorageStatistics { self.state.withLock { $0.statistics } }
    /// Something could not be stored, and nothing has been stored since; or the disk has no space for new messages.
    var isFailing: Bool { self.state.withLock { $0.isFailing } || self.space?.isFull == true }

    /// Writes what a start must store first.
    ///
    /// - Returns: false if there is no room. Then it is written later, together with other changes.
    /// - Throws: any other failure of the storage.
    func begin(_ entries: [JournalEntry]) async throws -> Bool {
        await self.space?.measureIfDue(hasPendingChanges: false)
        let changes = self.pending.withLock { pending in
            for entry in entries { pending.add(entry) }
            return pending.take()
        }
        do {
            try await self.storage.write(changes, isDurable: true)
            self.pending.withLock { $0.onWritten() }
            return true
        } catch let error as StorageError {
            guard case .full = error else { throw error }
            self.onFailure(error)
            return false
        }
    }

    /// Has all changes wait until `release`: stored messages must be counted before anything is deleted.
    func hold() {
        self.state.withLock { $0.isHeld = true }
    }

    func release() {
        self.state.withLock { $0.isHeld = false }
        self.wake()
    }

    /// Counts the stored deliveries. Must be called before anything is written.
    ///
    /// - Parameter orphans: sessions that do not exist. Their deliveries are deleted in the background, so their numbers
    ///   must not be reused.
    func onLoaded(_ deliveries: MessageCounts, orphans: Set<UInt64>) {
        self.pending.withLock { $0.onLoaded(deliveries, orphans: orphans) }
    }

    /// Makes everything written so far durable before any ticket submitted after this call is reported as stored.
    func requestSync() {
        self.state.withLock { $0.needsSync = true }
        self.wake()
    }

    /// Takes changes, in order. Their tickets wait for these and all earlier changes.
    func submit(_ submission: StorageSubmission, from shard: Int) {
        var submission = submission
        if let space = self.space {
            submission.bytes = SpaceEstimate.total(of: submission.entries)
            space.onSubmitted(bytes: submission.bytes)
        }
        self.state.withLock { [submission] in $0.arrived += $0.submissions.add(submission, from: shard) }
        self.wake()
    }

    /// Ignores later submissions, and ends `run` as soon as the earlier ones are written or cannot be.
    func finish() {
        self.state.withLock { $0.isClosing = true }
        self.wake()
    }

    /// Looks for something to do.
    func wake() {
        self.bell.continuation.yield()
    }

    /// Writes until `finish` is called, and then waits for the copies if there are any.
    ///
    /// - Parameter onDone: called after each attempt, with the tickets and whether their changes are stored. Copies
    ///   must have these too.
    func run(_ onDone: @escaping @Sendable ([Ticket], _ isStored: Bool) -> Void) async {
        let monitor: Task<Void, Never>? = self.space == nil ? nil : Task { await self.wakePeriodically() }
        await self.writeAll(onDone)
        monitor?.cancel()
        if self.space?.hasBacklog == true {
            self.logger.warning("stopping with messages that did not fit on the disk; their senders must resend them")
        }
        await self.feed?.finish()
    }

    /// Free space also changes while the broker is idle.
    private func wakePeriodically() async {
        // The system sends no notification of that, so it is polled. The sleep throws only when the writer ends.
        while (try? await Task.sleep(for: self.retryTime)) != nil { self.wake() }
    }

    private func writeAll(_ onDone: @escaping @Sendable ([Ticket], _ isStored: Bool) -> Void) async {
        var bell = self.bell.stream.makeAsyncIterator()
        var lastDurable = ContinuousClock.now
        var isDirty = false
        var readings = StorageReadings()
        while self.state.withLock({ $0.isHeld && !$0.isClosing }) {
            guard await bell.next(isolation: #isolation) != nil else { return }
        }
        repeat {
            while let batch = await self.nextBatch(
                orEmpty: isDirty && self.isDue(lastDurable) || self.mayRead(readings)
            ) {
                // A batch that only reads gives the disk nothing to do.
                let isWrite = isDirty || !batch.changes.isEmpty
                let isDurable = isWrite && (batch.needsSync || self.isDue(lastDurable))
                let isStored = await self.write(batch.changes, isDurable: isDurable)
                if batch.needsSync, !isStored { self.requestSync() }
                if isDurable { lastDurable = .now }
                if isStored { isDirty = isWrite && !isDurable }
                await self.answer(batch, isStored: isStored, onDone)
                readings.waiting += batch.reads
                if self.mayRead(readings) || !isStored { await self.read(&readings, isStored: isStored) }
                guard isStored else {
                    guard await self.waitToRetry() else { return }
                    continue
                }
            }
            // What came just before the end has rung the bell.
            if self.state.withLock({ $0.isClosing && $0.arrived.isEmpty }), self.pending.withLock({ $0.isEmpty }) {
                break
            }
        } while await self.waitForMore(&bell, until: self.nextDue(isDirty: isDirty, lastDurable, readings))
        if isDirty, self.sync != .os, let batch = self.takeBatch(orEmpty: true) {
            let isStored = await self.write(batch.changes, isDurable: true)
            await self.answer(batch, isStored: isStored, onDone)
        }
    }

    private func isDue(_ lastDurable: ContinuousClock.Instant) -> Bool {
        switch self.sync {
        case .always: true
        case .interval(let milliseconds): .now - lastDurable >= .milliseconds(milliseconds)
        case .os: false
        }
    }

    private func nextBatch(orEmpty: Bool) async -> Batch? {
        if let space = self.space {
            let hasPendingChanges: Bool = self.pending.withLock { !$0.isEmpty }
            await space.measureIfDue(hasPendingChanges: hasPendingChanges)
        }
        return self.takeBatch(orEmpty: orEmpty)
    }

    private func takeBatch(orEmpty: Bool) -> Batch? {
        let (submitted, feed, needsSync, mustWrite) = self.state.withLock { state in
            defer { state.arrived = [] }
            if !state.arrived.isEmpty { state.hasBegun = true }
            // A process that ends before it has loaded the sessions has nothing to do with their copies.
            let feed = state.isHeld ? nil : state.feed
            let isFirst = feed?.hasPosition == false
            let isRequested: Bool = exchange(&state.needsSync, with: false)
            let isForced: Bool = orEmpty || isFirst || isRequested
            return (state.arrived, feed, isRequested, (anything: isForced, now: state.isClosing || state.isFailing))
        }
        let arrived: [StorageSubmission] = self.space?.admit(submitted) ?? submitted
        return self.pending.withLock { pending in
            for submission in arrived {
                for entry in submission.entries { pending.add(entry) }
            }
            let reads = arrived.flatMap(\.reads)
            // If all changes have been undone, there is nothing to wait for.
            let mayWait = !mustWrite.anything && !mustWrite.now && reads.isEmpty && !pending.isEmpty
            guard let tickets = self.dueTickets(arrived, mayWait: mayWait),
                mustWrite.anything || !pending.isEmpty || !tickets.isEmpty || !reads.isEmpty
            else { return nil }
            var changes = pending.take()
            let copied = feed?.makeBatch(&changes, isAwaited: !tickets.isEmpty)
            if let copied { self.cutBatch.store(copied.number, ordering: .relaxed) }
            return Batch(
                changes: changes,
                tickets: tickets,
                reads: reads,
                feed: feed,
                copied: copied,
                needsSync: needsSync
            )
        }
    }

    /// Who waits for the next write; nil if that is put off.
    private func dueTickets(_ arrived: [StorageSubmission], mayWait: Bool) -> [Ticket]? {
        self.delayed.withLock { delayed in
            for submission in arrived { delayed.tickets += submission.tickets }
            if mayWait, delayed.delay.admits(arrived.lazy.flatMap(\.entries), now: .now) { return nil }
            delayed.delay.reset()
            return exchange(&delayed.tickets, with: [])
        }
    }

    /// Tells who waits for a batch, as soon as copies have it too if there are any.
    private func answer(
        _ batch: Batch,
        isStored: Bool,
        _ onDone: @escaping @Sendable ([Ticket], _ isStored: Bool) -> Void
    ) async {
        if isStored, let feed = batch.feed {
            await feed.onWritten(batch.copied, batch.tickets, onDone)
        } else if !batch.tickets.isEmpty {
            onDone(batch.tickets, isStored)
        }
    }

    private func write(_ changes: [StorageChange], isDurable: Bool) async -> Bool {
        let begin = ContinuousClock.now
        do {
            // A ticket may have no changes left, if all of them were undone before they were written.
            if !changes.isEmpty || (isDurable && self.sync != .always) {
                try await self.storage.write(changes, isDurable: isDurable)
            }
            self.pending.withLock { $0.onWritten() }
            self.space?.onWritten()
            let recovered = self.state.withLock { state in
                state.statistics.onBatch(changes: changes.count, duration: .now - begin)
                defer { state.isFailing = false }
                return state.isFailing
            }
            if recovered { self.logger.notice("storage writes recovered; all pending changes are stored") }
            return true
        } catch {
            self.onFailure(error)
            return false
        }
    }

    private func onFailure(_ error: any Error) {
        self.pending.withLock { $0.onFailed() }
        let isNew = self.state.withLock { state in
            state.statistics.failures += 1
            defer { state.isFailing = true }
            return !state.isFailing
        }
        guard isNew else { return }
        self.logger.error(
            "storage write failed; not acknowledging persistent messages; retrying: \(plainDescription(of: error))"
        )
    }

    /// Returns false if there should be no other attempt.
    private func waitToRetry() async -> Bool {
        if self.state.withLock({ $0.isClosing }) {
            self.logger.error("stopping with changes that could not be stored; they are lost")
            return false
        }
        // A full or broken disk needs time, not attempts. This fails only if the task is cancelled, which nobody does.
        try? await Task.sleep(for: self.retryTime)
        return true
    }

    /// When there will be work without a submission: changes to write or synchronise, or a failed read to repeat.
    private func nextDue(
        isDirty: Bool,
        _ lastDurable: ContinuousClock.Instant,
        _ readings: StorageReadings
    ) -> ContinuousClock.Instant? {
        var times = [readings.retryAt, self.delayed.withLock { $0.delay.due }]
        if isDirty, case .interval(let milliseconds) = self.sync {
            times.append(lastDurable + .milliseconds(milliseconds))
        }
        return times.compactMap(\.self).min()
    }

    /// Waits for a submission, or until a time.
    private func waitForMore(
        _ bell: inout AsyncStream<Void>.AsyncIterator,
        until due: ContinuousClock.Instant?
    ) async -> Bool {
        guard let due else { return await bell.next(isolation: #isolation) != nil }
        let continuation = self.bell.continuation
        let alarm = Task {
            // A stream has no timeout, so another task wakes it up.
            try await Task.sleep(until: due)
            continuation.yield()
        }
        defer { alarm.cancel() }
        return await bell.next(isolation: #isolation) != nil
    }

    // MARK: Copies

    private var feed: CopyFeed? { self.state.withLock { $0.feed } }

    /// Other nodes have copies of what is written.
    var hasCopies: Bool { self.feed != nil }

    /// The number of the last batch; nil without copies.
    var lastBatch: UInt64? { self.feed?.lastBatch }

    /// Gives copies all that is written from now on.
    ///
    /// - Parameter last: the number of the last batch that an earlier process has written.
    /// - Returns: the number of the batch before their first one.
    @discardableResult
    func setCopies(_ copies: any StorageCopies, after last: UInt64, bootEpoch: UInt64) -> UInt64 {
        defer { self.wake() }
        return self.state.withLock { state in
            // What is written already is in no batch. The number that is left out tells earlier copies.
            let last = state.hasBegun ? last + 1 : last
            state.feed = CopyFeed(copies, after: last, bootEpoch: bootEpoch)
            self.cutBatch.store(max(1, last), ordering: .relaxed)
            return last
        }
    }

    /// Reads a page if copies want one.
    private func readPage() async throws {
        guard let copies = self.feed?.copies, let wanted = copies.wantedPage() else { return }
        let values = try await self.storage.read(wanted.table, after: wanted.after, limit: wanted.limit)
        // Asked before the next write: while clients publish, that puts more behind the last value each time.
        let isLast =
            if let last = values.last, values.count < wanted.limit {
                try await self.storage.read(wanted.table, after: last.key, limit: 1).isEmpty
            } else {
                values.isEmpty
            }
        await copies.onPage(values, isLast: isLast)
    }

    // MARK: Reading

    /// Whether a read may be tried now.
    private func mayRead(_ readings: StorageReadings) -> Bool {
        guard
            !readings.waiting.isEmpty || self.pending.withLock({ !$0.tails.isEmpty })
                || self.feed?.copies.wantedPage() != nil
        else { return false }
        return readings.isDue && self.state.withLock { !$0.isClosing }
    }

    /// Carries out some of the waiting reads.
    ///
    /// - Parameter isStored: whether everything submitted before is written. If not, what is found is still right, but
    ///   more may belong after it.
    private func read(_ readings: inout StorageReadings, isStored: Bool) async {
        do {
            // Reads must not keep writes waiting for long.
            for _ in 0..<(isStored ? StorageReadings.countAtOnce : readings.waiting.count) {
                guard let read = readings.waiting.popFirst() else { break }
                readings.underWay = read
                let page = try await self.storage.page(read)
                readings.underWay = nil
                if page.isEmpty, !isStored {
                    readings.waiting.append(read)
                } else if page.isEmpty, let space = self.space {
                    space.complete(read)
                } else {
                    read.reply(page)
                }
            }
            if isStored {
                try await self.deleteTail()
                try await self.readPage()
            }
            if readings.retryAt != nil {
                self.logger.notice("storage reads recovered; delivering queued messages again")
            }
            readings.retryAt = nil
        } catch {
            if let read = readings.underWay.take() { readings.waiting.prepend(read) }
            if readings.retryAt == nil {
                self.logger.error(
                    "storage read failed; messages queued on disk are delayed; retrying: \(plainDescription(of: error))"
                )
            }
            readings.retryAt = .now + self.retryTime
            self.state.withLock { $0.statistics.failures += 1 }
        }
    }

    /// Finds deliveries of sessions that have ended, and deletes them. Short queues share a write.
    private func deleteTail() async throws {
        var remaining: Int = Self.tailCount
        // Writes wait for these reads. In a custom storage, each may be a round trip that returns a full page.
        let readsMax: Int = self.storage is SQLiteStorage ? Self.tailReadsMax : 1
        for _ in 0..<readsMax {
            guard remaining > 0, let (session, after) = self.pending.withLock({ $0.tails.first }) else { return }
            let messages: [UInt64] = try await self.messageNumbers(of: session, after: after, limit: remaining)
            self.pending.withLock { $0.deleteTail(of: session, messages) }
            remaining -= messages.count
        }
    }

    private func messageNumbers(of session: UInt64, after: UInt64, limit: Int) async throws -> [UInt64] {
        // Unlike a general read, a summary stops at the end of the session.
        if let database = self.storage as? SQLiteStorage {
            return try await database.tail(of: session, after: after, limit: limit).messages
        }
        return try await self.storage.deliveries(of: session, after: after, limit: limit).map(\.message)
    }
}

/// The reads that wait for the storage writer.
struct StorageReadings {
    /// How many pages are read before new changes are written.
    static let countAtOnce = 16

    var waiting = CircularBuffer<TailRead>(initialCapacity: 1)
    var underWay: TailRead?
    /// When to try again after a failure.
    var retryAt: ContinuousClock.Instant?

    var isDue: Bool { self.retryAt.map { $0 <= .now } ?? true }
}
