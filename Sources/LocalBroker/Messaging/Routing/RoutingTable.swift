import Synchronization

/// Maps filters to their receivers: this node's sessions and its peers.
///
/// The table keeps two equal copies (the "left-right" technique). Readers walk the published copy without locks. The
/// writer applies a batch of changes to the other copy, publishes it, waits until no reader is inside the old copy, and
/// replays the batch there.
///
/// **The writer has no thread.** `apply` queues a batch, and a caller that finds the writer idle acts as the writer
/// until the queue is empty. It never blocks on readers. If one is still inside the old copy, the work is suspended,
/// and the reader's `leave` (or the next `apply` or `poll`) resumes it. Batches that arrive meanwhile are merged into
/// the next one.
///
/// **Why this is safe** (`@unchecked Sendable`). All state but the copies is `Atomic` or behind a `Mutex`. For a copy:
/// - A reader stores "inside c", then loads `active` and continues only if it is c. The writer stores "active is d",
///   then loads every reader's state. All four operations are sequentially consistent, so they have one total order. If
///   the writer does not see the reader's store, that store follows the writer's load, and therefore the writer's
///   store. The reader's load comes later still and sees d, so the reader retries without having touched c. The writer
///   therefore changes c only while no reader is inside it, and none can enter until c is published again.
/// - The writer's changes to d happen before a reader's walk through d, because the store of `active` releases and the
///   load acquires. Likewise, a reader's reads of c happen before the writer's changes to c, through the reader's
///   state.
/// - The `writer` lock excludes a second writer, and `requests` ensures that no request is missed.
///
/// **With one reader** on a known thread, there is only one copy, which halves the work and the memory. That thread
/// both reads and changes the copy, never at the same time, and also applies the batches that other threads submit. A
/// batch that is applied in several slices can then be partly visible before it is `published`.
package final class RoutingTable: @unchecked Sendable {
    /// The copies with index 0 and 1. They are the same object in a single-copy table.
    private let left: RouteTrie
    private let right: RouteTrie
    private let onlyReader: OnlyReader?
    private let readers: [ReaderState]
    /// Index of the published copy.
    private let active = Atomic<Int>(0)
    /// For each copy, how many of its batches have changed routes to sessions. Written only before the copy is
    /// published.
    private let leftGeneration: Atomic<UInt64> = Atomic(0)
    private let rightGeneration: Atomic<UInt64> = Atomic(0)
    /// Whether the writer is waiting for readers. A reader that leaves must then resume its work.
    private let isWaiting = Atomic<Bool>(false)
    /// The number of requests to run the writer since it was last idle. The caller that raises it from 0 becomes the
    /// writer.
    private let requests = Atomic<Int>(0)
    /// The number of submitted batches that are not yet in both copies.
    private let outstanding = Atomic<Int>(0)
    private let queue = Mutex<[RouteBatch]>([])
    private let writer = Mutex(RoutingWriter())

    /// - Parameters:
    ///   - readers: number of event loops that read.
    ///   - seed: the process's secret hash seed; see `TopicSegment`.
    package init(readers: Int, seed: UInt64) {
        self.left = RouteTrie(seed: seed)
        self.right = RouteTrie(seed: seed)
        self.onlyReader = nil
        self.readers = (0..<readers).map { _ in ReaderState() }
    }

    /// The thread of a table's one reader.
    package struct OnlyReader: Sendable {
        /// Whether the caller is running on the reader's thread.
        var isCurrent: @Sendable () -> Bool
        /// Must arrange for `poll()` to be called on the reader's thread.
        var wake: @Sendable (RoutingTable) -> Void
    }

    /// Creates a single-copy table, which only one thread may read.
    ///
    /// - Parameter seed: the process's secret hash seed; see `TopicSegment`.
    package init(onlyReader: OnlyReader, seed: UInt64) {
        self.left = RouteTrie(seed: seed)
        self.right = self.left
        self.onlyReader = onlyReader
        self.readers = [ReaderState()]
    }

    // MARK: Set before use

    /// Bounds the time one call spends on other callers' batches.
    ///
    /// - Parameters:
    ///   - changesMax: the maximum number of route changes that one `apply`, `poll` or `leave` makes. A change costs
    ///     about half a microsecond per copy.
    ///   - onMore: called when the limit is reached; must soon cause a call of `poll()`, on any loop.
    package func limitSteps(changesMax: Int, onMore: @escaping @Sendable () -> Void) {
        precondition(changesMax > 0)
        self.writer.withLock {
            $0.changesMax = changesMax
            $0.onMore = onMore
        }
    }

    /// Releases the closures of `limitSteps` and `observe`, which may retain the table.
    func removeCallbacks() {
        self.writer.withLock { writer in
            writer.onMore = {}
            _ = writer.observe { _ in }
        }
    }

    /// Creates the reader for one event loop. Precondition: each index is used by one thread only.
    package func reader(_ index: Int) -> RoutingReader {
        RoutingReader(table: self, state: self.readers[index])
    }

    // MARK: Changing

    /// Submits a batch, from any thread. It becomes visible atomically, unless it is applied in slices to a single-copy
    /// table.
    ///
    /// - Parameters:
    ///   - published: called once every reader that enters the table will see the batch.
    ///   - quiesced: called once no reader is still inside a copy that lacks the batch.
    ///
    /// The callbacks are called from any thread, without a lock held, possibly before this returns. They may call
    /// `apply`.
    package func apply(
        _ operations: [RouteOperation],
        published: (@Sendable () -> Void)? = nil,
        quiesced: (@Sendable () -> Void)? = nil
    ) {
        self.outstanding.wrappingAdd(1, ordering: .sequentiallyConsistent)
        self.queue.withLock {
            $0.append(RouteBatch(operations: operations, published: published, quiesced: quiesced))
        }
        self.advance()
    }

    /// Applies a batch synchronously if the caller is the only reader and is outside the table, the batch is short, and
    /// no other batch is waiting. This avoids the callbacks, which cost more than a change.
    ///
    /// - Returns: false if nothing was done.
    func applyAtOnce(_ operations: [RouteOperation]) -> Bool {
        guard self.onlyReader?.isCurrent() == true, self.outstanding.load(ordering: .sequentiallyConsistent) == 0,
            self.isVacant(copy: self.published())
        else { return false }
        return self.writer.withLockIfAvailable { $0.applyAll(operations, to: self.left) } == true
    }

    /// Resumes pending work. Cheap when there is none.
    ///
    /// - Returns: whether nothing is pending: every batch is in both copies.
    @discardableResult
    package func poll() -> Bool {
        if self.outstanding.load(ordering: .sequentiallyConsistent) == 0 {
            return true
        }
        self.advance()
        return self.outstanding.load(ordering: .sequentiallyConsistent) == 0
    }

    // MARK: Inspection

    /// Reports all further changes to this node's own routes, in order. Each change is reported when its batch is
    /// published, before that batch's `published` callback. Without an observer, no changes are recorded.
    ///
    /// Takes time in proportion to the table. It delays the writer, but blocks neither readers nor callers of `apply`.
    ///
    /// - Parameter onChange: called under the writer's lock, so it must only forward the changes, and must not call
    ///   the table.
    /// - Returns: this node's existing routes, which are not reported to `onChange`.
    package func observe(_ onChange: @escaping @Sendable ([RouteChange]) -> Void) -> [RouteChange] {
        let routes = self.writer.withLock { writer in
            let active = self.active.load(ordering: .sequentiallyConsistent)
            let isApplying = writer.observe(onChange)
            return self.copy(isApplying ? 1 - active : active).ownRoutes()
        }
        // Resume any work that a writer skipped because this call held the lock.
        self.poll()
        return routes
    }

    /// The subscriptions of this node's own sessions in the published copy.
    package func ownRoutes() -> [RouteChange] {
        let routes = self.writer.withLock { _ in
            self.copy(self.active.load(ordering: .sequentiallyConsistent)).ownRoutes()
        }
        self.poll()
        return routes
    }

    /// Size of the published table.
    package func statistics() -> RoutingStatistics {
        let statistics = self.writer.withLock { _ in
            let active = self.copy(self.active.load(ordering: .sequentiallyConsistent))
            return RoutingStatistics(
                filterCount: active.filterCount,
                routeCount: active.routeCount,
                bytes: self.left.bytes + (self.onlyReader == nil ? self.right.bytes : 0)
            )
        }
        self.poll()
        return statistics
    }

    // MARK: For readers

    @inline(__always)
    func published() -> Int {
        self.active.load(ordering: .sequentiallyConsistent)
    }

    func view(ofCopy index: Int) -> RouteTrieView {
        index == 0 ? self.left.view : self.right.view
    }

    /// The number of the group with this whole filter. The caller must be a reader that is inside the copy.
    func group(_ filter: [UInt8], inCopy index: Int) -> UInt32? {
        self.copy(index).groups.number(of: filter)
    }

    func sessionGeneration(ofCopy index: Int) -> UInt64 {
        index == 0 ? self.leftGeneration.load(ordering: .relaxed) : self.rightGeneration.load(ordering: .relaxed)
    }

    func filter(ofGroup number: UInt32, inCopy index: Int) -> [UInt8]? {
        self.copy(index).groups.filter(of: number)
    }

    /// Resumes the writer if it is waiting. The writer sets `isWaiting` before it checks the readers, and a reader
    /// stores its state before it checks `isWaiting`. All of these are sequentially consistent, so at least one side
    /// sees the other's store.
    @inline(__always)
    func readerLeft() {
        if self.isWaiting.load(ordering: .sequentiallyConsistent) {
            self.advance()
        }
    }

    // MARK: The writer

    /// Does as much of the writer's work as possible. If another thread is acting as the writer, leaves it a request to
    /// do the work.
    private func advance() {
        if let onlyReader, !onlyReader.isCurrent() {
            onlyReader.wake(self)
            return
        }
        guard self.requests.wrappingAdd(1, ordering: .sequentiallyConsistent).oldValue == 0 else {
            return
        }
        var seen = 1
        var budget: Int?
        while true {
            var outcome = RoutingWriter.Outcome()
            // If the lock is unavailable, another thread is taking a snapshot and will poll afterwards.
            _ = self.writer.withLockIfAvailable { writer in
                var remaining = budget ?? writer.changesMax
                self.run(&writer, budget: &remaining, outcome: &outcome)
                budget = remaining
            }
            for callback in outcome.callbacks {
                callback()
            }
            if outcome.finishedCount > 0 {
                self.outstanding.wrappingSubtract(outcome.finishedCount, ordering: .sequentiallyConsistent)
            }
            if let onMore = outcome.onMore {
                // The resulting poll serves all requests made so far.
                self.requests.store(0, ordering: .sequentiallyConsistent)
                onMore()
                return
            }
            // Requests that arrived during the run may have been missed, so they cause another run.
            let (isExchanged, current) = self.requests.compareExchange(
                expected: seen,
                desired: 0,
                ordering: .sequentiallyConsistent
            )
            if isExchanged {
                return
            }
            seen = current
        }
    }

    private func run(_ writer: inout RoutingWriter, budget: inout Int, outcome: inout RoutingWriter.Outcome) {
        while true {
            let active = self.active.load(ordering: .sequentiallyConsistent)
            switch writer.phase {
            case .idle:
                let batches = self.queue.withLock { queue in
                    let batches = queue
                    queue = []
                    return batches
                }
                guard writer.begin(batches) else {
                    self.isWaiting.store(false, ordering: .sequentiallyConsistent)
                    return
                }
            case .applying where self.onlyReader != nil:
                guard self.isVacant(copy: active) else {
                    self.isWaiting.store(true, ordering: .sequentiallyConsistent)
                    return
                }
                guard writer.apply(to: self.left, budget: &budget) else {
                    outcome.onMore = writer.onMore
                    return
                }
                writer.publish(&outcome)
                writer.quiesce(&outcome)
                writer.finish(&outcome)
            case .applying:
                guard writer.apply(to: self.copy(1 - active), budget: &budget) else {
                    outcome.onMore = writer.onMore
                    return
                }
                self.setGeneration(after: active, isChanged: writer.changesSessions)
                self.active.store(1 - active, ordering: .sequentiallyConsistent)
                self.isWaiting.store(true, ordering: .sequentiallyConsistent)
                writer.publish(&outcome)
            case .draining:
                guard self.isVacant(copy: 1 - active) else {
                    return
                }
                writer.quiesce(&outcome)
            case .replaying:
                guard writer.apply(to: self.copy(1 - active), budget: &budget) else {
                    outcome.onMore = writer.onMore
                    return
                }
                writer.finish(&outcome)
            }
        }
    }

    private func setGeneration(after active: Int, isChanged: Bool) {
        let generation: UInt64 = self.sessionGeneration(ofCopy: active) + (isChanged ? 1 : 0)
        if active == 0 {
            self.rightGeneration.store(generation, ordering: .relaxed)
        } else {
            self.leftGeneration.store(generation, ordering: .relaxed)
        }
    }

    private func copy(_ index: Int) -> RouteTrie {
        index == 0 ? self.left : self.right
    }

    private func isVacant(copy index: Int) -> Bool {
        self.readers.allSatisfy { $0.inside.load(ordering: .sequentiallyConsistent) != index + 1 }
    }
}
