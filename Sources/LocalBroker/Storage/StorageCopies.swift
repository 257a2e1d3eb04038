package import NIOCore
import Synchronization

/// Keeps copies of what a broker stores, at other nodes. Answers that wait for the storage wait for the copies too.
///
/// The writer's task calls it, one call at a time, in the order of what it writes and reads. While a call is suspended
/// nothing is written or read: so copies hold the writer back.
package protocol StorageCopies: Sendable {
    /// The storage has written a batch.
    ///
    /// - Parameter copied: to be called once for each batch, in order, on any thread: with true if the copies have it, or
    ///   nobody waits for them any more; with false if no copy has it and it must not be acknowledged. The broker's end
    ///   waits for the last call.
    func onWritten(_ batch: StoredBatch, copied: @escaping @Sendable (Bool) -> Void) async

    /// The last batch whose answers may have gone out; nil while answers wait for no copy.
    var answered: UInt64? { get }

    /// What to read next to fill a copy or to compare it; nil for nothing now. The writer asks after each write and after
    /// `Broker.wakeStorage`, maybe several times before the page comes.
    func wantedPage() -> StorageRead?

    /// The page that was wanted. It has all earlier batches in it and nothing of later ones, so it cannot bring back what
    /// was deleted.
    ///
    /// - Parameter isLast: whether the table had no more. What has come behind it since is in later batches.
    func onPage(_ values: [StoredValue], isLast: Bool) async
}

/// The changes of one write, but for those of values that are not copied.
package struct StoredBatch: Sendable, Equatable {
    /// One higher than the last. Also stored, by the same write. A start that changes something before there are copies
    /// leaves one out, as copies lack these changes.
    package var number: UInt64
    /// In any order. Each key occurs once. There may be none if someone waits for what no copy had.
    package var changes: [StorageChange]

    package init(number: UInt64, changes: [StorageChange]) {
        self.number = number
        self.changes = changes
    }
}

extension StorageKey {
    /// Retained messages are not replicated, because all nodes have them.
    var isCopied: Bool {
        switch self {
        case .setting(let name): ReplicatedSettings.contains(name)
        case .retained: false
        case .session, .subscription, .message, .delivery, .receipt, .will: true
        }
    }
}

extension Stored.Setting {
    /// Whether a replica can have received this setting from its primary. Otherwise it was written locally.
    package var isReplicated: Bool { StorageKey.setting(self.name).isCopied }
}

extension StorageChange {
    var isCopied: Bool {
        switch self {
        case .put(let value): value.key.isCopied
        case .delete(let key): key.isCopied
        case .deleteSession: true
        case .deleteRetained: false
        }
    }
}

extension Broker {
    /// The number of the last batch that was stored while there were copies, by this process or an earlier one; 0 for
    /// none. One higher if a process has used the storage since that had no copies.
    package var lastStoredBatch: UInt64 {
        guard let storage = self.storage?.host else { return 0 }
        return storage.writer.lastBatch ?? storage.lastBatch
    }

    /// The batch that replica nodes compare with theirs. A backup lacks wills and receipts, so it counts as older than a
    /// replica of the same batch.
    package var announcedBatch: UInt64 {
        self.storage?.host.membership.isRestored == true ? max(1, self.lastStoredBatch) - 1 : self.lastStoredBatch
    }

    /// Whether an earlier process has had copies, so that another node may have taken over the stored sessions.
    package var hasHadCopies: Bool { self.storage?.host.hasHadCopies ?? false }

    /// Gives copies all that is stored from now on. Must be called only once. A broker without a storage has nothing to copy.
    ///
    /// - Parameter epoch: the boot epoch by which peers know this node.
    /// - Returns: the number of the batch before their first one.
    @discardableResult
    package func setStorageCopies(_ copies: any StorageCopies, epoch: UInt64) -> UInt64 {
        guard let storage = self.storage?.host else { return 0 }
        self.enableReconciliation()
        self.shared.nodeEpoch.store(epoch, ordering: .relaxed)
        let last = storage.writer.setCopies(copies, after: storage.lastBatch, bootEpoch: self.identity.bootEpoch)
        for mailbox in self.shared.mailboxes { mailbox.post(.command { $0.storeClientsOfWills() }) }
        return last
    }

    /// Succeeds when all that the shards have so far is stored, and copied if there are copies; or when an attempt to
    /// store it has failed or the time is over.
    package func whenStored(within limit: TimeAmount) -> EventLoopFuture<Void> {
        let done = self.linkLoop.makePromise(of: Void.self)
        guard self.storage != nil else {
            done.succeed()
            return done.futureResult
        }
        self.linkLoop.scheduleTask(in: limit) { done.succeed() }
        // By the second round the shards have what the others posted.
        self.askShards { self.askShards { done.succeed() } }
        return done.futureResult
    }

    /// Calls `done` on the link loop when the link shard's changes so far are written, without waiting for replicas. It is
    /// not called if the write fails, or if the node has no replicas.
    package func whenWrittenLocally(_ done: @escaping () -> Void) {
        guard self.storage?.host.writer.hasCopies == true, !self.linkShard.isStopping else { return }
        let bound: NIOLoopBound<() -> Void> = NIOLoopBound(done, eventLoop: self.linkLoop)
        self.linkShard.journal.writeObservers.append { bound.eventLoop.execute { bound.value() } }
        // This gives the next submission a ticket.
        self.linkShard.awaitStorage().afterwards.append {}
    }

    /// Calls `done` when an attempt has been made to store what each shard has.
    private func askShards(_ done: @escaping @Sendable () -> Void) {
        let rest = Countdown(self.shards.count)
        for shard in self.shards {
            shard.eventLoop.execute {
                shard.value.afterStorage(ifNeeded: true) { if rest.isLast() { done() } }
            }
        }
    }

    /// Lets the storage ask the copies for the page that they want. Safe on any thread.
    package func wakeStorage() {
        self.storage?.host.writer.wake()
    }
}

private final class Countdown: Sendable {
    private let rest: Atomic<Int>

    init(_ count: Int) {
        self.rest = Atomic(count)
    }

    func isLast() -> Bool { self.rest.subtract(1, ordering: .acquiringAndReleasing).newValue == 0 }
}
