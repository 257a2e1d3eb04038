import DunlinClusterCore
import LocalBroker
import Logging
import Support
import Synchronization

/// Stores the replicas of one primary. A dedicated task runs the operations in submission order, off the event loops.
///
/// `HostedReplicas` submits the operations from the link loop, and `ReplicaSet` describes replication as a whole. The
/// task owns a `ReplicaGenerations`. Each rebuild of a replica from scratch is a new *generation*, and up to two exist:
/// the newest and, while that is being filled, the previous complete one. A rebuild thus never leaves the primary
/// without a replica to promote.
///
/// The link loop must not wait for the disk, so the task publishes a summary after each operation (`status` and the
/// `complete…` properties). It publishes the complete replica before it reports a batch as applied, because the primary
/// may die as soon as it has the confirmation.
///
/// Batches are written without a sync. `HostedReplicas` schedules one within a second.
///
/// A failure is reported as the `ReplicaRefusal` to send to the primary, and the remaining batches of that generation
/// are ignored:
/// - A comparison finds a difference, or the database is corrupt. The result is `different`, and the primary rebuilds
///   the replica here at once.
/// - A write fails and the disk is nearly full. All replicas of the primary are deleted, because this node needs the
///   space. The result is `diskShort`.
/// - A write fails for another reason. The result is also `diskShort`.
///
/// Unless the disk is nearly full, a failed replica is kept if it is the only complete one.
final class ReplicaStore: Sendable {
    private enum Job: Sendable {
        case apply(ReplicaReceiver.Batch, epoch: UInt64, shift: Int64, done: @Sendable (ReplicaRefusal?) -> Void)
        case compare(ReplicaComparison, epoch: UInt64, done: @Sendable (ReplicaRefusal?) -> Void)
        case sync(done: @Sendable (_ hasSucceeded: Bool) -> Void)
        case delete(done: @Sendable () -> Void)
        case detach(done: @Sendable (StoredReplica?) -> Void)
        /// For tests.
        case inspect(@Sendable (ReplicaGenerations) async -> Void)
    }

    /// How often the size of the replica's files is measured.
    private static let statusTime = Duration.seconds(1)

    let primary: String
    private let jobs = AsyncStream.makeStream(of: Job.self)
    private let task = Mutex<Task<Void, Never>?>(nil)
    private let lastStatus: Mutex<ReplicaStatus.HostedReplica?>
    /// The latest complete replica, and the clients that have sessions in it.
    private let lastComplete: Mutex<(header: ReplicaHeader, clients: ClientIndex, storage: any Storage)?>
    /// A failure has been logged, and no replica has been completed since.
    private let hasReported = Atomic<Bool>(false)
    private let logger: Logger
    private let onCorruption: @Sendable (SQLiteStorage.Corruption) -> Void

    /// - Parameter executor: runs the task. With nil, replicas on disk use a `StorageExecutor`, and those in memory the
    ///   default executor.
    init(
        _ replicas: ReplicaGenerations,
        executor: (any TaskExecutor)? = nil,
        logger: Logger,
        onCorruption: @escaping @Sendable (SQLiteStorage.Corruption) -> Void = { _ in }
    ) {
        self.onCorruption = onCorruption
        self.primary = replicas.primary
        self.lastStatus = Mutex(replicas.best?.status())
        self.lastComplete = Mutex(replicas.complete.map { ($0.header, $0.clients, $0.storage) })
        self.logger = logger
        let preferred: (any TaskExecutor)? = executor == nil && replicas.directory != nil ? StorageExecutor() : executor
        self.task.withLock { $0 = Task(executorPreference: preferred) { await self.run(replicas) } }
    }

    /// The status of the complete replica, or else of the one being filled; nil if there is neither.
    var status: ReplicaStatus.HostedReplica? { self.lastStatus.withLock { $0 } }

    /// The process of which there is a complete replica; nil if there is none.
    var replicatedPrimary: NodeID? { self.completeHeader?.process }

    /// The metadata of the complete replica.
    var completeHeader: ReplicaHeader? { self.lastComplete.withLock { $0?.header } }

    /// The storage of the complete replica. The simulator carries it over to the next process.
    var completeStorage: (any Storage)? { self.lastComplete.withLock { $0?.storage } }

    /// The clients that have sessions in the complete replica.
    var completeClients: ClientIndex? { self.lastComplete.withLock { $0?.clients } }

    /// - Parameters:
    ///   - shift: how far the primary's clock for message expiry is behind this node's.
    ///   - done: called on any thread, with nil if the batch is stored and otherwise with the reason. It is not called
    ///     if an earlier batch of the same generation has failed.
    func apply(
        _ batch: ReplicaReceiver.Batch,
        epoch: UInt64,
        shift: Int64,
        done: @escaping @Sendable (ReplicaRefusal?) -> Void
    ) {
        self.jobs.continuation.yield(.apply(batch, epoch: epoch, shift: shift, done: done))
    }

    /// Compares the replica with a page of the primary's storage.
    ///
    /// - Parameter done: called on any thread, with nil if the replica is still usable and otherwise with the reason.
    func compare(_ page: ReplicaComparison, epoch: UInt64, done: @escaping @Sendable (ReplicaRefusal?) -> Void) {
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
    func detach(done: @escaping @Sendable (StoredReplica?) -> Void) {
        self.jobs.continuation.yield(.detach(done: done))
        self.jobs.continuation.finish()
    }

    /// For tests: calls `body` when all earlier operations have finished.
    func inspect<Result: Sendable>(_ body: @escaping @Sendable (ReplicaGenerations) async -> Result) async -> Result {
        await withCheckedContinuation { continuation in
            self.jobs.continuation.yield(.inspect { continuation.resume(returning: await body($0)) })
        }
    }

    /// Ends the task once its jobs are done.
    func finish() { self.jobs.continuation.finish() }

    /// Returns when all submitted operations have finished and the replicas are closed. They stay on disk.
    func stop() async {
        self.jobs.continuation.finish()
        await self.task.withLock { $0 }?.value
    }

    private func run(_ replicas: ReplicaGenerations) async {
        var replicas = replicas
        var statusAt = ContinuousClock.now
        self.startScrubbing(replicas.complete)
        for await job in self.jobs.stream {
            switch job {
            case .apply(let batch, let epoch, let shift, let done):
                await self.apply(batch, epoch, shift, to: &replicas, done)
            case .compare(let page, let epoch, let done): done(await self.compare(page, epoch, with: &replicas))
            case .sync(let done): done(await self.sync(replicas))
            case .delete(let done):
                await replicas.deleteAll()
                done()
            case .detach(let done):
                done(await replicas.detach())
                // The status stays, because it is listed until the link loop has received the replica.
                self.noteComplete(of: replicas)
                continue
            case .inspect(let body): await body(replicas)
            }
            let isStatusDue = ContinuousClock.now - statusAt >= Self.statusTime
            if isStatusDue { statusAt = .now }
            // Measuring the files is slow, so reuse the last size until the next measurement is due.
            let bytes = isStatusDue ? nil : self.status?.bytes
            let status = replicas.best.map { $0.status(bytes: $0.directory == nil ? nil : bytes) }
            self.lastStatus.withLock { $0 = status }
            self.noteComplete(of: replicas)
        }
        await replicas.close()
    }

    /// Syncs the replicas to disk, and returns whether that has succeeded. A replica that cannot be synced is kept,
    /// because its primary may already be dead.
    private func sync(_ replicas: ReplicaGenerations) async -> Bool {
        do {
            // A fault of the previous replica must not keep the new one from being built.
            try? await replicas.older?.storage.write([], isDurable: true)
            if replicas.newest?.header.isComplete == true {
                try await replicas.newest?.storage.write([], isDurable: true)
            }
            return true
        } catch {
            self.report(error)
            return false
        }
    }

    private func startScrubbing(_ replica: StoredReplica?) {
        (replica?.storage as? SQLiteStorage)?.startScrubbing(onDecay: self.onCorruption)
    }

    private func noteComplete(of replicas: ReplicaGenerations) {
        self.lastComplete.withLock { $0 = replicas.complete.map { ($0.header, $0.clients, $0.storage) } }
    }

    private func apply(
        _ batch: ReplicaReceiver.Batch,
        _ epoch: UInt64,
        _ shift: Int64,
        to replicas: inout ReplicaGenerations,
        _ done: @Sendable (ReplicaRefusal?) -> Void
    ) async {
        do {
            guard try await replicas.apply(batch, epoch: epoch, shift: shift) else { return }
            if batch.isLast {
                self.hasReported.store(false, ordering: .relaxed)
                self.startScrubbing(replicas.complete)
            }
            // Publish the replica first, because the primary may die as soon as it has the confirmation.
            self.noteComplete(of: replicas)
            done(nil)
        } catch {
            done(await self.onFailure(error, of: &replicas))
        }
    }

    private func compare(
        _ page: ReplicaComparison,
        _ epoch: UInt64,
        with replicas: inout ReplicaGenerations
    ) async -> ReplicaRefusal? {
        do {
            if let corruption: SQLiteStorage.Corruption = replicas.newest?.corruption {
                throw StorageError.failed(reason: corruption.reason)
            }
            guard let difference = try await replicas.difference(from: page, epoch: epoch) else { return nil }
            var metadata: Logger.Metadata = ["owner": "\(self.primary)", "table": "\(page.table)"]
            switch difference {
            case .missing(let key): metadata["missing"] = "\(key.logText)"
            case .surplus(let key): metadata["surplus"] = "\(key.logText)"
            }
            self.logger.warning("replica differs from its primary; it will be rebuilt", metadata: metadata)
            // The replica is kept until the rebuilt one is complete.
            return .different
        } catch {
            return await self.onFailure(error, of: &replicas)
        }
    }

    private func report(_ error: any Error) {
        self.logger.log(
            level: self.hasReported.exchange(true, ordering: .relaxed) ? .debug : .warning,
            "cannot store a replica; its primary must choose a replica node again",
            metadata: ["owner": "\(self.primary)", "reason": "\(plainDescription(of: error))"]
        )
    }

    private func onFailure(_ error: any Error, of replicas: inout ReplicaGenerations) async -> ReplicaRefusal {
        if let corruption: SQLiteStorage.Corruption = replicas.newest?.corruption {
            self.onCorruption(corruption)
            await replicas.abandonNewest()
            // The disk works otherwise, so the primary can rebuild the replica here at once.
            return .different
        }
        self.report(error)
        if let directory: String = replicas.directory, ReplicaSpaceMonitor.isDiskShort(directory) {
            // The node needs the space for its own storage.
            await replicas.deleteAll()
        } else {
            await replicas.abandonNewest()
        }
        return .diskShort
    }
}
