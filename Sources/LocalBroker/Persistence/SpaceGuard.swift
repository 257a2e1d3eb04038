import Logging
import NIOCore
import Synchronization

/// Keeps new messages out of the disk reserve. It adds locking and IO to `SpaceBudget` and `StorageBacklog`.
///
/// Shards call `fits`, `onRefused` and `onSubmitted`. The other methods are for the storage writer's task.
final class SpaceGuard: Sendable {
    private struct Waiting {
        var backlog: StorageBacklog = StorageBacklog()
        /// Reads of messages that are still in the backlog.
        var reads: [TailRead] = []
    }

    private let storage: SQLiteStorage
    private let logger: Logger
    private let budget: Mutex<SpaceBudget> = Mutex(SpaceBudget())
    private let waiting: Mutex<Waiting> = Mutex(Waiting())
    /// A copy of the budget's credit that shards read without locking.
    private let credit: Atomic<Int> = Atomic(Int.max)

    private let queueSpace: Mutex<QueueSpace> = Mutex(QueueSpace())
    /// Copies of the limits in `queueSpace`. Until the volume has been measured, they are the default of
    /// `maximumQueuedBytes`.
    private let offlineQueueBytes: Atomic<Int> = Atomic(64 << 20)
    private let connectedQueueBytes: Atomic<Int> = Atomic(64 << 20)
    private let crowdedOut: Atomic<Bool> = Atomic(false)
    private let deletingQueues: Atomic<Bool> = Atomic(false)

    init(storage: SQLiteStorage, logger: Logger) {
        self.storage = storage
        self.logger = logger
    }

    var isFull: Bool { self.budget.withLock { $0.isFull } }
    var hasBacklog: Bool { self.waiting.withLock { !$0.backlog.isEmpty } }

    /// See `QueueSpace.isCrowdedOut`. Safe on any thread.
    var isCrowdedOut: Bool { self.crowdedOut.load(ordering: .relaxed) }
    /// Whether the last measurement included the queues of ended sessions. Safe on any thread.
    var isDeletingQueues: Bool { self.deletingQueues.load(ordering: .relaxed) }

    @inline(__always)
    func fits(bytes: Int) -> Bool { bytes <= self.credit.load(ordering: .relaxed) }

    /// The disk space that one queue may take. Safe on any thread.
    @inline(__always)
    func queueBytesMax(isConnected: Bool) -> Int {
        isConnected
            ? self.connectedQueueBytes.load(ordering: .relaxed) : self.offlineQueueBytes.load(ordering: .relaxed)
    }

    /// Safe on any thread.
    func updateQueueSpace(_ change: (inout QueueSpace) -> Void) {
        self.queueSpace.withLock { space in
            var changed: QueueSpace = space
            change(&changed)
            space = changed
            self.crowdedOut.store(changed.isCrowdedOut, ordering: .relaxed)
            guard changed.capacity > 0 else { return }
            let limits: QueueSpace.Limits = changed.limits
            self.offlineQueueBytes.store(limits.offline, ordering: .relaxed)
            self.connectedQueueBytes.store(limits.connected, ordering: .relaxed)
        }
    }

    func onRefused(bytes: Int) {
        self.update { $0.onRefused(bytes: bytes, now: .now) }
    }

    func onSubmitted(bytes: Int) {
        if bytes > 0 { self.update { $0.onSubmitted(bytes: bytes) } }
    }

    func onWritten() {
        self.update { $0.onWritten() }
    }

    /// - Parameter hasPendingChanges: whether the writer has accepted changes that it has not yet written.
    func measureIfDue(hasPendingChanges: Bool, hasObsoleteQueues: Bool) async {
        guard self.budget.withLock({ $0.needsMeasurement(now: .now) }) else { return }
        guard let space = await self.storage.maintainReserve() else { return }
        // The cluster reports its replicas only later. Until then, a restart would shrink the capacity by their size.
        let isFirst = self.queueSpace.withLock { $0.capacity == 0 }
        let replicaBytes = isFirst ? self.storage.replicaBytes() : nil
        self.updateQueueSpace {
            $0.onDatabase(
                size: space.database,
                used: space.database - space.reusable,
                free: space.free,
                reserve: space.reserve,
                hasObsoleteQueues: hasObsoleteQueues,
                now: .now()
            )
            if let replicaBytes { $0.onReplicas(size: replicaBytes, used: 0, free: space.free, now: .now()) }
        }
        self.deletingQueues.store(hasObsoleteQueues, ordering: .relaxed)
        self.update { budget in
            if !hasPendingChanges { budget.onWritten() }
            budget.onMeasured(space, now: .now)
        }
    }

    /// Returns the changes to write next, from the backlog and from new submissions.
    func admit(_ submissions: [StorageSubmission]) -> [StorageSubmission] {
        let budget: SpaceBudget = self.budget.withLock { $0 }
        let submitted: Int = submissions.reduce(0) { $0 + $1.bytes }
        return self.waiting.withLock { waiting -> [StorageSubmission] in
            if submissions.isEmpty, waiting.backlog.isEmpty { return [] }
            var available: Int = budget.available
            let maySplit: Bool = budget.hasReusableSpace || !waiting.reads.isEmpty
            let released = waiting.backlog.release(available: &available, maySplit: maySplit)
            var admitted = waiting.backlog.admit(submissions, available: &available)
            if var first = released {
                first.reads = exchange(&waiting.reads, with: [])
                admitted.insert(first, at: 0)
            }
            let accepted: Int = budget.available - available
            let hasBacklog: Bool = !waiting.backlog.isEmpty
            self.update { $0.onTaken(submitted: submitted, accepted: accepted, hasBacklog: hasBacklog) }
            return admitted
        }
    }

    /// Completes a read that found nothing in the database, or keeps it until its messages have been stored.
    func complete(_ read: TailRead) {
        let page = self.waiting.withLock { waiting -> [StoredMessage]? in
            if !read.includesPostponed, waiting.backlog.hasMessages(of: read.session, after: read.after) {
                waiting.reads.append(read)
                return nil
            }
            return waiting.backlog.messages(of: read.session, after: read.after)
        }
        if let page { read.reply(page) }
    }

    private func update(_ change: (inout SpaceBudget) -> Void) {
        let (wasFull, isFull) = self.budget.withLock { budget -> (Bool, Bool) in
            let before = budget.isFull
            var changed: SpaceBudget = budget
            change(&changed)
            budget = changed
            self.credit.store(changed.credit, ordering: .relaxed)
            return (before, changed.isFull)
        }
        guard isFull != wasFull else { return }
        if isFull {
            self.logger.error(
                "storage is full; refusing new persistent messages until queues are drained or disk space is freed"
            )
        } else {
            self.logger.notice("storage has free space again; accepting persistent messages")
        }
    }
}
