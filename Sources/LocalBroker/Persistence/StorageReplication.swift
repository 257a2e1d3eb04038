package import NIOCore
import Synchronization

/// Replicates a broker's storage to other nodes. Acknowledgements that wait for storage also wait for the replicas.
///
/// The writer's task makes one call at a time, in the order of its writes and reads. Nothing is written or read while a
/// call is suspended, which lets replicas apply backpressure to the writer.
package protocol StorageReplication: Sendable {
    /// The storage has written a batch.
    ///
    /// - Parameter replicated: must be called once for each batch, in order, on any thread. Pass true if the replicas
    ///   have the batch or are no longer awaited, and false if no replica has it and it must not be acknowledged. The
    ///   broker's shutdown waits for the last call.
    func onWritten(_ batch: StoredBatch, replicated: @escaping @Sendable (Bool) -> Void) async

    /// The last batch that may have been acknowledged; nil while acknowledgements wait for no replica.
    var acknowledged: UInt64? { get }

    /// The next page to read in order to fill or verify a replica; nil if none is needed now. The writer calls this
    /// after each write and after `Broker.wakeStorage`, possibly several times before it delivers the page.
    func wantedPage() -> StorageRead?

    /// Delivers the requested page. It reflects all earlier batches and no later one, so it cannot restore a deleted
    /// value.
    ///
    /// - Parameter isLast: whether the page reached the end of the table. Values added since then are in later batches.
    func onPage(_ values: [StoredValue], isLast: Bool) async
}

/// The replicated changes of one write.
package struct StoredBatch: Sendable, Equatable {
    /// The batch's number, which is one higher than the previous batch's and is stored by the same write. A process
    /// that writes before replication has started skips a number, because the replicas lack those changes.
    package var number: UInt64
    /// The changes, in any order and with each key at most once. Empty if the batch only serves to wait for earlier
    /// changes that no replica had.
    package var changes: [StorageChange]
}

extension StorageKey {
    /// Retained messages are not replicated, because all nodes have them.
    var isReplicated: Bool {
        switch self {
        case .setting(let name): ReplicatedSettings.contains(name)
        case .retained: false
        case .session, .subscription, .message, .delivery, .receipt, .will: true
        }
    }
}

extension Stored.Setting {
    /// Whether a replica can have received this setting from its primary. Otherwise it was written locally.
    package var isReplicated: Bool { StorageKey.setting(self.name).isReplicated }
}

extension StorageChange {
    var isReplicated: Bool {
        switch self {
        case .put(let value): value.key.isReplicated
        case .delete(let key): key.isReplicated
        case .deleteSession: true
        case .deleteRetained: false
        }
    }
}

extension Broker {
    /// The number of the last replication batch that this process or an earlier one has stored; 0 for none. It is one
    /// higher if a process without replication has used the storage since.
    package var lastStoredBatch: UInt64 {
        guard let storage = self.storage?.host else { return 0 }
        return storage.writer.lastBatch ?? storage.lastBatch
    }

    /// The batch that replica nodes compare with theirs. A backup lacks wills and receipts, so it counts as older than
    /// a replica of the same batch.
    package var announcedBatch: UInt64 {
        self.storage?.host.membership.isRestored == true ? max(1, self.lastStoredBatch) - 1 : self.lastStoredBatch
    }

    /// Whether an earlier process had replicas, so that another node may have adopted the stored sessions.
    package var hadReplicas: Bool { self.storage?.host.hadReplicas ?? false }

    /// Replicates everything that is stored from now on. Must be called only once. Does nothing if the broker has no
    /// storage.
    ///
    /// - Parameter epoch: the boot epoch by which peers know this node.
    /// - Returns: the number that precedes the first replicated batch.
    @discardableResult
    package func setStorageReplication(_ replication: any StorageReplication, epoch: UInt64) -> UInt64 {
        guard let storage = self.storage?.host else { return 0 }
        self.enableReconciliation()
        self.shared.nodeEpoch.store(epoch, ordering: .relaxed)
        let last = storage.writer.setReplication(
            replication,
            after: storage.lastBatch,
            bootEpoch: self.identity.bootEpoch
        )
        for mailbox in self.shared.mailboxes { mailbox.post(.command { $0.storeClientsOfWills() }) }
        return last
    }

    /// Succeeds when all changes of the shards so far are stored, and replicated if there are replicas. It also
    /// succeeds when an attempt to store them has failed, or after `limit`.
    package func whenStored(within limit: TimeAmount) -> EventLoopFuture<Void> {
        let done = self.linkLoop.makePromise(of: Void.self)
        guard self.storage != nil else {
            done.succeed()
            return done.futureResult
        }
        self.linkLoop.scheduleTask(in: limit) { done.succeed() }
        // By the second round, each shard has received the messages that the others had posted.
        self.requestShardWrites { self.requestShardWrites { done.succeed() } }
        return done.futureResult
    }

    /// Calls `done` on the link loop when the link shard's changes so far are written, without waiting for replicas. It
    /// is not called if the write fails, or if the node has no replicas.
    package func whenWrittenLocally(_ done: @escaping () -> Void) {
        guard self.storage?.host.writer.hasReplicas == true, !self.linkShard.isStopping else { return }
        let bound: NIOLoopBound<() -> Void> = NIOLoopBound(done, eventLoop: self.linkLoop)
        self.linkShard.pending.writeObservers.append { bound.eventLoop.execute { bound.value() } }
        // This gives the next submission a ticket.
        self.linkShard.journal.awaitStorage().afterwards.append {}
    }

    /// Calls `done` when each shard has made one attempt to store its changes.
    private func requestShardWrites(_ done: @escaping @Sendable () -> Void) {
        let remaining = Countdown(self.shards.count)
        for shard in self.shards {
            shard.eventLoop.execute {
                shard.value.journal.afterStorage(ifNeeded: true) { if remaining.isLast() { done() } }
            }
        }
    }

    /// Makes the writer call `StorageReplication.wantedPage`. Safe on any thread.
    package func wakeStorage() {
        self.storage?.host.writer.wake()
    }
}

private final class Countdown: Sendable {
    private let remaining: Atomic<Int>

    init(_ count: Int) {
        self.remaining = Atomic(count)
    }

    func isLast() -> Bool { self.remaining.subtract(1, ordering: .acquiringAndReleasing).newValue == 0 }
}
