import Logging
import NIOCore
import NIOPosix
import Support
import Synchronization

/// Commits the changes of all shards to the storage, from a single task. `ShardJournal` describes the shards' side.
///
/// Submissions that arrive during one write are combined into the next, so the cost of a sync and a replication round
/// trip is shared by more messages as the load increases. A submission passes through these stages:
///
/// 1. `SubmissionQueue` holds it until all parts of its groups have arrived, and keeps each shard's order.
/// 2. `WriteSchedule` holds it until the most urgent waiting submission is due, and then releases them all.
/// 3. `SpaceGuard` postpones new messages that do not fit on the disk.
/// 4. `PendingChanges` combines the changes by key, so that a deletion cancels an insertion that is not written yet.
///    The `WriteDelay`, if one is configured, keeps them there for longer.
/// 5. The task writes them as one *batch*, in one transaction. `StorageSync` decides whether the write is durable.
/// 6. `ReplicationFeed` passes the batch to the replicas, if there are any. The task can begin the next write before
///    they have confirmed it.
/// 7. The batch's tickets are reported to their shards.
///
/// Between two writes, the `StorageReader` serves reads. A read therefore sees the changes submitted before it.
///
/// A failed write loses nothing. Its tickets are reported as not stored, and its changes are combined with newer ones
/// and retried after `retryTime`, so a later success also covers them. The changes are discarded only if the broker
/// stops while writes still fail.
final class StorageWriter: Sendable {
    /// Identifies a submission whose result must be reported to its shard.
    struct Ticket: Sendable {
        var shard: Int
        var number: UInt64
        /// Set if the write omits messages for lack of disk space. This ticket or a later one of the same shard is
        /// reported again, without this mark, when they are written.
        var postponed: Postponed?
        /// If its own messages are postponed, the ticket is reported again once they are all deleted or written, even
        /// if earlier ones still wait.
        var awaitsSubscribers: Bool = false
        /// Called on the writer's task after a complete write, before it is replicated.
        var writeObservers: [@Sendable () -> Void] = []
    }

    enum Postponed: Sendable {
        /// Only messages of earlier submissions are postponed. This submission is written in full.
        case earlierMessages
        case ownMessages
    }

    /// The changes of one write, the tickets that wait for them, and the reads to serve afterwards.
    private struct Batch {
        var changes: [StorageChange]
        var tickets: [Ticket]
        var reads: [TailRead]
        /// Nil without replication.
        var feed: ReplicationFeed?
        var replicated: StoredBatch?
        var needsSync: Bool
    }

    private struct State {
        /// Submissions that may be written, in order.
        var schedule: WriteSchedule
        var submissions: SubmissionQueue
        /// Nil without replication.
        var feed: ReplicationFeed?
        /// Changes may already have been written, so a feed that starts now lacks them.
        var hasBegun = false
        /// Nothing is written before `release`.
        var isHeld = false
        var isClosing = false
        var isFailing = false
        var needsSync: Bool = false
        var statistics = StorageStatistics()
        /// Provides the clock once `run` has started.
        var loop: (any EventLoop)?

        /// Submissions from before `run` are overdue when it starts.
        var now: NIODeadline { self.loop?.now ?? .distantPast }
    }

    private let storage: any Storage
    let payloads: StoredPayloads = StoredPayloads()
    /// Nil unless the storage is a data directory.
    let space: SpaceGuard?
    private let sync: StorageSync
    private let logger: Logger
    /// The time between two attempts.
    private let retryTime: Duration
    private let state: Mutex<State>
    /// The number of the last replication batch that was created; 0 without replication. Anything that is submitted now
    /// goes into a later batch.
    let cutBatch = Atomic<UInt64>(0)
    /// Used by the writer's task, and before that during startup. Shards only append to a list in `state`, so they need
    /// not wait while changes are combined.
    private let pending = Mutex(PendingChanges())
    /// Used by the writer's task: the write delay, and the tickets of the changes that it is holding back.
    private let delayed: Mutex<(delay: WriteDelay, tickets: [Ticket])>
    private let alarm: WriterAlarm = WriterAlarm()
    let separateWrites: SeparateWrites = SeparateWrites()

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
        // A write delay already spaces the commits, and a write to memory is too cheap to wait for.
        let spacesCommits: Bool = delayMilliseconds == 0 && !(storage is MemoryStorage)
        // With a write delay, a deletion must not be lazy: it cancels a write that a publisher is waiting for.
        let schedule = WriteSchedule(postponesWrites: delayMilliseconds == 0, spacesCommits: spacesCommits)
        self.state = Mutex(State(schedule: schedule, submissions: SubmissionQueue(shards: shards)))
    }

    private let includedSetting: Mutex<Stored.Setting?> = Mutex(nil)

    private var now: NIODeadline { self.state.withLock { $0.now } }
    var statistics: StorageStatistics { self.state.withLock { $0.statistics } }
    /// The last write has failed, or the disk has no space for new messages.
    var isFailing: Bool { self.hasFailedWrite || self.space?.isFull == true }

    var hasFailedWrite: Bool { self.state.withLock { $0.isFailing } }

    /// Writes the changes that must be stored first at startup.
    ///
    /// - Returns: false if the disk is full. The changes are then written later, together with others.
    /// - Throws: any other failure of the storage.
    func begin(_ entries: [JournalEntry]) async throws -> Bool {
        await self.space?.measureIfDue(hasPendingChanges: false, hasObsoleteQueues: false)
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

    /// Stores a setting of a data directory together with the next changes, without causing a write. The setting
    /// replaces any that an earlier call has left unwritten.
    func includeInNextWrite(_ setting: Stored.Setting) {
        if self.space != nil { self.includedSetting.withLock { $0 = setting } }
    }

    /// Delays all writes until `release`, because stored messages must be counted before anything is deleted.
    func hold() {
        self.state.withLock { $0.isHeld = true }
    }

    func release() {
        self.state.withLock { $0.isHeld = false }
        self.wake()
    }

    /// Counts the stored deliveries. Must be called before anything is written.
    ///
    /// - Parameter orphans: sessions that do not exist. Their deliveries are deleted in the background, so their
    ///   numbers must not be reused.
    func onLoaded(_ deliveries: MessageCounts, orphans: Set<UInt64>) {
        self.pending.withLock { $0.onLoaded(deliveries, orphans: orphans) }
    }

    /// Makes everything written so far durable before any ticket submitted after this call is reported as stored.
    func requestSync() {
        self.state.withLock { $0.needsSync = true }
        self.wake()
    }

    /// Queues a submission. Its tickets wait for its changes and for all earlier ones.
    func submit(_ submission: StorageSubmission, from shard: Int) {
        var submission = submission
        if let space = self.space {
            submission.bytes = SpaceEstimate.total(of: submission.entries)
            space.onSubmitted(bytes: submission.bytes)
            // On a full disk, a publisher may be waiting for a deletion.
            if !space.fits(bytes: 1) { submission.urgency = .immediate }
        }
        let due: NIODeadline? = self.state.withLock { [submission] state in
            let released: [StorageSubmission] = state.submissions.add(submission, from: shard)
            return state.schedule.add(released, now: state.now)
        }
        if let due { self.alarm.wake(by: due) }
    }

    /// Ignores later submissions, and ends `run` as soon as the earlier ones have been written or have failed.
    func finish() {
        self.state.withLock { $0.isClosing = true }
        self.wake()
    }

    /// Makes the writer's task check for work.
    func wake() {
        self.alarm.wake()
    }

    /// Writes until `finish` is called, and then waits for the replicas, if there are any.
    ///
    /// - Parameters:
    ///   - loop: provides the clock and the timer. It must outlive this call.
    ///   - onDone: called after each attempt, with the tickets and whether their changes are stored. With replication,
    ///     that includes the replicas.
    func run(
        on loop: any EventLoop = MultiThreadedEventLoopGroup.singleton.next(),
        _ onDone: @escaping @Sendable ([Ticket], _ isStored: Bool) -> Void
    ) async {
        self.state.withLock { $0.loop = loop }
        await self.writeAll(on: loop, onDone)
        self.separateWrites.close()
        self.alarm.cancel()
        if self.space?.hasBacklog == true {
            self.logger.warning("stopping with messages that did not fit on the disk; their senders must resend them")
        }
        await self.feed?.finish()
    }

    private func writeAll(
        on loop: any EventLoop,
        _ onDone: @escaping @Sendable ([Ticket], _ isStored: Bool) -> Void
    ) async {
        var wakeUps = self.alarm.wakeUps.makeAsyncIterator()
        var lastDurable: NIODeadline = loop.now
        var isDirty = false
        var reader: StorageReader = StorageReader(storage: self.storage, space: self.space, logger: self.logger)
        while self.state.withLock({ $0.isHeld && !$0.isClosing }) {
            guard await wakeUps.next(isolation: #isolation) != nil else { return }
        }
        repeat {
            while let batch = await self.nextBatch(
                syncs: isDirty && self.isDue(lastDurable),
                reads: self.mayRead(reader)
            ) {
                // A batch that only reads gives the disk nothing to do.
                let isWrite = isDirty || !batch.changes.isEmpty
                let isDurable = isWrite && (batch.needsSync || self.isDue(lastDurable))
                let isStored = await self.write(batch.changes, isDurable: isDurable)
                if batch.needsSync, !isStored { self.requestSync() }
                if isDurable { lastDurable = loop.now }
                if isStored { isDirty = isWrite && !isDurable }
                await self.reportTickets(batch, isStored: isStored, onDone)
                reader.add(batch.reads)
                if self.mayRead(reader) || !isStored { await self.read(with: &reader, isStored: isStored) }
                guard isStored else {
                    guard await self.waitToRetry(on: loop) else { return }
                    continue
                }
            }
            // A submission that arrived just before `finish` has signaled the alarm, so the loop runs once more.
            if self.state.withLock({ $0.isClosing && $0.schedule.isEmpty }), self.pending.withLock({ $0.isEmpty }) {
                break
            }
            if let due = self.nextDue(isDirty: isDirty, lastDurable, reader) { self.alarm.set(due, on: loop) }
        } while await wakeUps.next(isolation: #isolation) != nil
        if isDirty, self.sync != .os, let batch = self.takeBatch(syncs: true, reads: false) {
            let isStored = await self.write(batch.changes, isDurable: true)
            await self.reportTickets(batch, isStored: isStored, onDone)
        }
    }

    private func isDue(_ lastDurable: NIODeadline) -> Bool {
        switch self.sync {
        case .always: true
        case .every(let interval): self.now - lastDurable >= .milliseconds(Int64(interval.settingMilliseconds))
        case .os: false
        }
    }

    private func nextBatch(syncs: Bool, reads: Bool) async -> Batch? {
        while let request: SeparateWrites.Request = self.separateWrites.next() {
            request.continuation.resume(with: await self.writeSeparately(request.changes))
        }
        if let space = self.space {
            let (hasChanges, hasTails) = self.pending.withLock { (!$0.isEmpty, !$0.tails.isEmpty) }
            await space.measureIfDue(hasPendingChanges: hasChanges, hasObsoleteQueues: hasTails)
        }
        return self.takeBatch(syncs: syncs, reads: reads)
    }

    /// Writes changes in a transaction of their own. The `Storage` protocol promises that the write after a failure
    /// repeats the failed changes. A data directory does not rely on that promise, so on a full disk a revocation can
    /// overtake failed messages, and a failed import does not block deletions.
    private func writeSeparately(_ changes: [StorageChange]) async -> Result<Void, any Error> {
        let repeatsFailures: Bool = self.space == nil
        if repeatsFailures, self.isFailing {
            return .failure(StorageError.failed(reason: "an earlier write is still being retried"))
        }
        do {
            try await self.storage.write(changes, isDurable: true)
            return .success(())
        } catch {
            guard repeatsFailures else { return .failure(error) }
            self.pending.withLock { pending in
                for case .put(let value) in changes { pending.add(.put(value)) }
                // `onFailure` returns the taken changes to `pending`, as it does for a failed batch.
                _ = pending.take()
            }
            self.onFailure(error)
            return .failure(error)
        }
    }

    /// Returns nil if there is nothing to do.
    ///
    /// - Parameters:
    ///   - syncs: a sync is due, which all submissions join.
    ///   - isReading: a read is due. It sees what has been written, so submissions can wait until they are due.
    private func takeBatch(syncs: Bool, reads isReading: Bool) -> Batch? {
        // Submissions join a write that happens anyway. On a full disk, their deletions free space.
        let takesAll: Bool = self.pending.withLock { !$0.isEmpty } || self.space?.isFull == true
        let now: NIODeadline = self.now
        let (submitted, feed, needsSync, mustWrite) = self.state.withLock { state in
            // A process that exits before it has loaded the sessions must not affect their replicas.
            let feed = state.isHeld ? nil : state.feed
            let isFirst = feed?.hasPosition == false
            let isRequested: Bool = exchange(&state.needsSync, with: false)
            let isForced: Bool = syncs || isFirst || isRequested
            let isUrgent: Bool = state.isClosing || state.isFailing
            let isDue: Bool = takesAll || isForced || isUrgent || state.schedule.isDue(now: now)
            let submitted: [StorageSubmission] = isDue ? state.schedule.take(now: now) : []
            if !submitted.isEmpty { state.hasBegun = true }
            return (submitted, feed, isRequested, (anything: isForced || isReading, now: isUrgent))
        }
        let arrived: [StorageSubmission] = self.space?.admit(submitted) ?? submitted
        return self.pending.withLock { pending in
            for submission in arrived { pending.add(submission.entries) }
            let reads = arrived.flatMap(\.reads)
            // If all changes have been undone, there is nothing to wait for.
            let mayWait =
                !mustWrite.anything && !mustWrite.now && reads.isEmpty && !pending.isEmpty
                && !submitted.contains { $0.skipsWriteDelay }
            guard let tickets = self.dueTickets(arrived, mayWait: mayWait, now: now),
                mustWrite.anything || !pending.isEmpty || !tickets.isEmpty || !reads.isEmpty
            else { return nil }
            var changes = pending.take()
            let replicated = feed?.makeBatch(&changes, isAwaited: !tickets.isEmpty)
            if let replicated { self.cutBatch.store(replicated.number, ordering: .relaxed) }
            return Batch(
                changes: changes,
                tickets: tickets,
                reads: reads,
                feed: feed,
                replicated: replicated,
                needsSync: needsSync
            )
        }
    }

    /// The tickets of the next write; nil if the write delay postpones it.
    private func dueTickets(_ arrived: [StorageSubmission], mayWait: Bool, now: NIODeadline) -> [Ticket]? {
        self.delayed.withLock { delayed in
            for submission in arrived { delayed.tickets += submission.tickets }
            if mayWait, delayed.delay.admits(arrived.lazy.flatMap(\.entries), now: now) { return nil }
            delayed.delay.reset()
            return exchange(&delayed.tickets, with: [])
        }
    }

    /// Reports a batch's tickets. With replication, a successful write is reported once the replicas have it too.
    private func reportTickets(
        _ batch: Batch,
        isStored: Bool,
        _ onDone: @escaping @Sendable ([Ticket], _ isStored: Bool) -> Void
    ) async {
        if isStored, let feed = batch.feed {
            for ticket in batch.tickets where ticket.postponed == nil {
                for observer in ticket.writeObservers { observer() }
            }
            await feed.onWritten(batch.replicated, batch.tickets, onDone)
        } else if !batch.tickets.isEmpty {
            onDone(batch.tickets, isStored)
        }
    }

    private func write(_ changes: [StorageChange], isDurable: Bool) async -> Bool {
        let begin = ContinuousClock.now
        do {
            // A ticket may have no changes left, if all of them were undone before they were written.
            if !changes.isEmpty || (isDurable && self.sync != .always) {
                let setting: Stored.Setting? =
                    changes.isEmpty || self.isFailing ? nil : self.includedSetting.withLock { $0.take() }
                try await self.storage.write(
                    setting.map { changes + [.put(.setting($0))] } ?? changes,
                    isDurable: isDurable
                )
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
    private func waitToRetry(on loop: any EventLoop) async -> Bool {
        if self.state.withLock({ $0.isClosing }) {
            self.logger.error("stopping with changes that could not be stored; they are lost")
            return false
        }
        // Immediate retries would not help a full or broken disk. This fails only if the loop has ended.
        try? await loop.scheduleTask(in: TimeAmount(self.retryTime)) {}.futureResult.get()
        return true
    }

    /// When the writer next has work without a new submission: changes to write or sync, or a failed read to repeat.
    private func nextDue(isDirty: Bool, _ lastDurable: NIODeadline, _ reader: StorageReader) -> NIODeadline? {
        let now: NIODeadline = self.now
        var due: NIODeadline = self.state.withLock { $0.schedule.nextCheck(now: now) } ?? .distantFuture
        if let delayed = self.delayed.withLock({ $0.delay.due }) { due = min(due, delayed) }
        // If the read is no longer wanted, nothing would clear its deadline.
        if let retryAt = reader.retryAt, self.wantsRead(reader) { due = min(due, retryAt) }
        if isDirty, case .every(let interval) = self.sync {
            let milliseconds: Int = max(1, interval.settingMilliseconds)
            due = min(due, lastDurable + .milliseconds(Int64(milliseconds)))
        }
        // Free space also changes while the broker is idle. The system sends no notification of that, so it is polled.
        if self.space != nil { due = min(due, now + TimeAmount(self.retryTime)) }
        return due == .distantFuture ? nil : due
    }

    // MARK: Replication

    private var feed: ReplicationFeed? { self.state.withLock { $0.feed } }

    /// Whether writes are replicated to other nodes.
    var hasReplicas: Bool { self.feed != nil }

    /// The number of the last batch; nil without replication.
    var lastBatch: UInt64? { self.feed?.lastBatch }

    /// Replicates everything that is written from now on.
    ///
    /// - Parameter last: the number of the last batch that an earlier process has written.
    /// - Returns: the number that precedes the first replicated batch.
    @discardableResult
    func setReplication(_ replication: any StorageReplication, after last: UInt64, bootEpoch: UInt64) -> UInt64 {
        defer { self.wake() }
        return self.state.withLock { state in
            // Changes that are already written are in no batch. Skipping a batch number shows existing replicas that
            // they lack those changes.
            let last = state.hasBegun ? last + 1 : last
            state.feed = ReplicationFeed(replication, after: last, bootEpoch: bootEpoch)
            self.cutBatch.store(max(1, last), ordering: .relaxed)
            return last
        }
    }

    // MARK: Reading

    private func wantsRead(_ reader: StorageReader) -> Bool {
        let hasWork: Bool =
            reader.hasWaitingReads || self.pending.withLock { !$0.tails.isEmpty }
            || self.feed?.replication.wantedPage() != nil
        return hasWork && self.state.withLock { !$0.isClosing }
    }

    /// Whether a read may be tried now.
    private func mayRead(_ reader: StorageReader) -> Bool {
        self.wantsRead(reader) && reader.retryAt.map { $0 <= self.now } ?? true
    }

    private func read(with reader: inout StorageReader, isStored: Bool) async {
        do {
            try await reader.readWaiting(isStored: isStored)
            if isStored {
                try await reader.deleteTails(in: self.pending)
                if let replication = self.feed?.replication { try await reader.readPage(for: replication) }
            }
            reader.onSuccess()
        } catch {
            reader.onFailure(error, retryAt: self.now + TimeAmount(self.retryTime))
            self.state.withLock { $0.statistics.failures += 1 }
        }
    }
}
