import DunlinClusterCore
import LocalBroker
import Logging
import Support
import Synchronization

/// Stores the replicas of one primary. A dedicated task runs the operations in submission order, off the event loops.
///
/// `ReplicaKeeper` submits the operations from the link loop, and `BackupSet` describes replication as a whole. The
/// task owns an `OwnerCopies`, which has up to two replicas: the newest generation and, while that is being filled, the
/// previous complete one. A rebuild thus never leaves the primary without a replica to promote.
///
/// The link loop must not wait for the disk, so the task publishes a summary after each operation (`status` and the
/// `whole…` properties). It publishes the complete replica before it reports a batch as applied, because the primary
/// may die as soon as it has the confirmation.
///
/// Batches are written without a sync. `ReplicaKeeper` schedules one within a second.
///
/// A failure is reported as the `CopyRefusal` to send to the primary, and the remaining batches of that generation are
/// ignored:
/// - A comparison finds a difference, or the database is corrupt. The result is `different`, and the primary rebuilds
///   the replica here at once.
/// - A write fails and the disk is nearly full. All replicas of the primary are deleted, because this node needs the
///   space. The result is `diskShort`.
/// - A write fails for another reason. The result is also `diskShort`.
///
/// Unless the disk is nearly full, a failed replica is kept if it is the only complete one.
final class ReplicaStore: Sendable {
    private enum Job: Sendable {
        case apply(ReplicaReceiver.Batch, epoch: UInt64, shift: Int64, done: @Sendable (CopyRefusal?) -> Void)
        case compare(CopyComparison, epoch: UInt64, done: @Sendable (CopyRefusal?) -> Void)
        case sync(done: @Sendable (_ hasSucceeded: Bool) -> Void)
        case delete(done: @Sendable () -> Void)
        case takeOut(done: @Sendable (StoredCopy?) -> Void)
        /// For tests.
        case look(@Sendable (OwnerCopies) async -> Void)
    }

    /// How often the size of the replica's files is measured.
    private static let statusTime = Duration.seconds(1)

    let owner: String
    private let jobs = AsyncStream.makeStream(of: Job.self)
    private let task = Mutex<Task<Void, Never>?>(nil)
    private let lastStatus: Mutex<ReplicaStatus.Copy?>
    /// The latest complete replica, and the clients that have sessions in it.
    private let lastWhole: Mutex<(head: CopyHead, clients: ClientIndex, storage: any Storage)?>
    /// A failure has been logged, and no replica has been completed since.
    private let hasReported = Atomic<Bool>(false)
    private let logger: Logger
    private let onCorruption: @Sendable (SQLiteStorage.Damage) -> Void

    /// - Parameter executor: runs the task. With nil, replicas on disk use a `StorageExecutor`, and those in memory the
    ///   default executor.
    init(
        _ copies: OwnerCopies,
        executor: (any TaskExecutor)? = nil,
        logger: Logger,
        onCorruption: @escaping @Sendable (SQLiteStorage.Damage) -> Void = { _ in }
    ) {
        self.onCorruption = onCorruption
        self.owner = copies.owner
        self.lastStatus = Mutex(copies.best?.status())
        self.lastWhole = Mutex(copies.whole.map { ($0.head, $0.clients, $0.storage) })
        self.logger = logger
        let preferred: (any TaskExecutor)? = executor == nil && copies.directory != nil ? StorageExecutor() : executor
        self.task.withLock { $0 = Task(executorPreference: preferred) { await self.run(copies) } }
    }

    /// The status of the complete replica, or else of the one being filled; nil if there is neither.
    var status: ReplicaStatus.Copy? { self.lastStatus.withLock { $0 } }

    /// The process of which there is a complete replica; nil if there is none.
    var wholeOwner: NodeID? { self.wholeHead?.process }

    /// The metadata of the complete replica.
    var wholeHead: CopyHead? { self.lastWhole.withLock { $0?.head } }

    /// For the simulator, which carries it over to the next process.
    var wholeStorage: (any Storage)? { self.lastWhole.withLock { $0?.storage } }

    /// The clients that have sessions in the complete replica.
    var wholeClients: ClientIndex? { self.lastWhole.withLock { $0?.clients } }

    /// - Parameters:
    ///   - shift: how far the primary's clock for message expiry is behind this node's.
    ///   - done: called on any thread, with nil if the batch is stored and otherwise with the reason. It is not called
    ///     if an earlier batch of the same generation has failed.
    func apply(
        _ batch: ReplicaReceiver.Batch,
        epoch: UInt64,
        shift: Int64,
        done: @escaping @Sendable (CopyRefusal?) -> Void
    ) {
        self.jobs.continuation.yield(.apply(batch, epoch: epoch, shift: shift, done: done))
    }

    /// Compares the replica with a page of the primary's storage.
    ///
    /// - Parameter done: called on any thread, with nil if the replica is still usable and otherwise with the reason.
    func compare(_ page: CopyComparison, epoch: UInt64, done: @escaping @Sendable (CopyRefusal?) -> Void) {
        self.jobs.continuation.yield(.compare(page, epoch: epoch, done: done))
    }

    /// Makes the batches applied so far survive a power failure.
    ///
    /// - Parameter done: called on any thread.
    func sync(done: @escaping @Sendable (_ hasSucceeded: Bool) -> Void) {
        self.jobs.continuation.yield(.sync(done: done))
    }

    /// Deletes all replicas of the primary.
    func delete(done: @escaping @Sendable () -> Void) {
        self.jobs.continuation.yield(.delete(done: done))
    }

    /// Hands out the complete replica for promotion, and deletes any other. The store accepts no further operations.
    ///
    /// - Parameter done: called on any thread.
    func takeOut(done: @escaping @Sendable (StoredCopy?) -> Void) {
        self.jobs.continuation.yield(.takeOut(done: done))
        self.jobs.continuation.finish()
    }

    /// For tests: calls `body` when all earlier operations have finished.
    func look<Result: Sendable>(_ body: @escaping @Sendable (OwnerCopies) async -> Result) async -> Result {
        await withCheckedContinuation { continuation in
            self.jobs.continuation.yield(.look { continuation.resume(returning: await body($0)) })
        }
    }

    /// Ends the task once its jobs are done.
    func finish() { self.jobs.continuation.finish() }

    /// Returns when all submitted operations have finished and the replicas are closed. They stay on disk.
    func stop() async {
        self.jobs.continuation.finish()
        await self.task.withLock { $0 }?.value
    }

    private func run(_ copies: OwnerCopies) async {
        var copies = copies
        var statusAt = ContinuousClock.now
        self.startScrubbing(copies.whole)
        for await job in self.jobs.stream {
            switch job {
            case .apply(let batch, let epoch, let shift, let done):
                await self.apply(batch, epoch, shift, to: &copies, done)
            case .compare(let page, let epoch, let done): done(await self.compare(page, epoch, with: &copies))
            case .sync(let done): done(await self.sync(copies))
            case .delete(let done):
                await copies.deleteAll()
                done()
            case .takeOut(let done): done(await copies.takeOut())
            case .look(let body): await body(copies)
            }
            let isOld = ContinuousClock.now - statusAt >= Self.statusTime
            if isOld { statusAt = .now }
            // Measuring the files is slow, so reuse the last size in between.
            let bytes = isOld ? nil : self.status?.bytes
            let status = copies.best.map { $0.status(bytes: $0.directory == nil ? nil : bytes) }
            self.lastStatus.withLock { $0 = status }
            self.noteWhole(of: copies)
        }
        await copies.close()
    }

    /// A replica that cannot be synced is kept, because its primary may already be dead.
    private func sync(_ copies: OwnerCopies) async -> Bool {
        do {
            // A fault of the previous replica must not keep the new one from being built.
            try? await copies.older?.storage.write([], isDurable: true)
            if copies.newest?.head.isWhole == true { try await copies.newest?.storage.write([], isDurable: true) }
            return true
        } catch {
            self.report(error)
            return false
        }
    }

    private func startScrubbing(_ copy: StoredCopy?) {
        (copy?.storage as? SQLiteStorage)?.startScrubbing(onDecay: self.onCorruption)
    }

    private func noteWhole(of copies: OwnerCopies) {
        self.lastWhole.withLock { $0 = copies.whole.map { ($0.head, $0.clients, $0.storage) } }
    }

    private func apply(
        _ batch: ReplicaReceiver.Batch,
        _ epoch: UInt64,
        _ shift: Int64,
        to copies: inout OwnerCopies,
        _ done: @Sendable (CopyRefusal?) -> Void
    ) async {
        do {
            guard try await copies.apply(batch, epoch: epoch, shift: shift) else { return }
            if batch.isLast {
                self.hasReported.store(false, ordering: .relaxed)
                self.startScrubbing(copies.whole)
            }
            // Publish the replica first, because the primary may die as soon as it has the confirmation.
            self.noteWhole(of: copies)
            done(nil)
        } catch {
            done(await self.onFailure(error, of: &copies))
        }
    }

    private func compare(
        _ page: CopyComparison,
        _ epoch: UInt64,
        with copies: inout OwnerCopies
    ) async -> CopyRefusal? {
        do {
            if let damage: SQLiteStorage.Damage = copies.newest?.corruption {
                throw StorageError.failed(reason: damage.reason)
            }
            guard let difference = try await copies.difference(from: page, epoch: epoch) else { return nil }
            var metadata: Logger.Metadata = ["owner": "\(self.owner)", "table": "\(page.table)"]
            switch difference {
            case .missing(let key): metadata["missing"] = "\(key.words)"
            case .surplus(let key): metadata["surplus"] = "\(key.words)"
            }
            self.logger.warning("replica differs from its primary; it will be rebuilt", metadata: metadata)
            // The replica is kept until the rebuilt one is complete.
            return .different
        } catch {
            return await self.onFailure(error, of: &copies)
        }
    }

    private func report(_ error: any Error) {
        self.logger.log(
            level: self.hasReported.exchange(true, ordering: .relaxed) ? .debug : .warning,
            "cannot store a replica; its primary must choose a replica node again",
            metadata: ["owner": "\(self.owner)", "reason": "\(plainDescription(of: error))"]
        )
    }

    private func onFailure(_ error: any Error, of copies: inout OwnerCopies) async -> CopyRefusal {
        if let damage: SQLiteStorage.Damage = copies.newest?.corruption {
            self.onCorruption(damage)
            await copies.abandonNewest()
            // The disk works otherwise, so the primary can rebuild the replica here at once.
            return .different
        }
        self.report(error)
        if let directory: String = copies.directory, ReplicaRoom.isDiskShort(directory) {
            // The node needs the space for its own storage.
            await copies.deleteAll()
        } else {
            await copies.abandonNewest()
        }
        return .diskShort
    }
}
