import DunlinClusterCore
import LocalBroker
import Logging
import Support
import Synchronization

/// Keeps the copies of one owner's storage, off the event loops.
///
/// A task of its own does all in the order in which it was asked.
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

    /// How often the size is looked at.
    private static let statusTime = Duration.seconds(1)

    let owner: String
    private let jobs = AsyncStream.makeStream(of: Job.self)
    private let task = Mutex<Task<Void, Never>?>(nil)
    private let lastStatus: Mutex<ReplicaStatus.Copy?>
    /// The last whole copy, and who has sessions in it.
    private let lastWhole: Mutex<(head: CopyHead, clients: ClientIndex, storage: any Storage)?>
    /// A failure has been logged, and no replica has been completed since.
    private let hasReported = Atomic<Bool>(false)
    private let logger: Logger
    private let onCorruption: @Sendable (SQLiteStorage.Damage) -> Void

    /// - Parameter executor: runs its task; nil for a `StorageExecutor`, or the system's for replicas in memory.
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

    /// The best copy there is; nil for none.
    var status: ReplicaStatus.Copy? { self.lastStatus.withLock { $0 } }

    /// The process whose sessions are here as a whole; nil for none.
    var wholeOwner: NodeID? { self.wholeHead?.process }

    /// What the whole copy says of itself.
    var wholeHead: CopyHead? { self.lastWhole.withLock { $0?.head } }

    /// For the simulator, which carries it over to the next process.
    var wholeStorage: (any Storage)? { self.lastWhole.withLock { $0?.storage } }

    /// Who has sessions in the whole copy.
    var wholeClients: ClientIndex? { self.lastWhole.withLock { $0?.clients } }

    /// - Parameters:
    ///   - shift: how far the owner's clock for message expiry is behind this node's.
    ///   - done: called on any thread with why the batch could not be stored; nil if it is. Not called if an earlier
    ///     batch of the same copy could not be stored.
    func apply(
        _ batch: ReplicaReceiver.Batch,
        epoch: UInt64,
        shift: Int64,
        done: @escaping @Sendable (CopyRefusal?) -> Void
    ) {
        self.jobs.continuation.yield(.apply(batch, epoch: epoch, shift: shift, done: done))
    }

    /// Compares the copy with a page of its owner's storage.
    ///
    /// - Parameter done: called on any thread with why the copy cannot be used any more; nil if it can.
    func compare(_ page: CopyComparison, epoch: UInt64, done: @escaping @Sendable (CopyRefusal?) -> Void) {
        self.jobs.continuation.yield(.compare(page, epoch: epoch, done: done))
    }

    /// Makes the batches applied so far survive a power failure.
    ///
    /// - Parameter done: called on any thread.
    func sync(done: @escaping @Sendable (_ hasSucceeded: Bool) -> Void) {
        self.jobs.continuation.yield(.sync(done: done))
    }

    /// Deletes all copies.
    func delete(done: @escaping @Sendable () -> Void) {
        self.jobs.continuation.yield(.delete(done: done))
    }

    /// Hands out the whole copy, and deletes others. Nothing must be applied any more.
    ///
    /// - Parameter done: called on any thread.
    func takeOut(done: @escaping @Sendable (StoredCopy?) -> Void) {
        self.jobs.continuation.yield(.takeOut(done: done))
        self.jobs.continuation.finish()
    }

    /// For tests: calls `body` when all before is done.
    func look<Result: Sendable>(_ body: @escaping @Sendable (OwnerCopies) async -> Result) async -> Result {
        await withCheckedContinuation { continuation in
            self.jobs.continuation.yield(.look { continuation.resume(returning: await body($0)) })
        }
    }

    /// Ends the task once its jobs are done.
    func finish() { self.jobs.continuation.finish() }

    /// Returns when all that was asked for is done and the copies are closed. They stay.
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
            // Looking at files takes time.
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
            // A fault of the previous replica must not keep its successor from being built.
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
            // Its owner may die as soon as it has the answer.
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
            // It stays until there is a better one.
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
            // The node needs the room for its own storage.
            await copies.deleteAll()
        } else {
            await copies.abandonNewest()
        }
        return .diskShort
    }
}
