import NIOCore
import Synchronization

/// Messages that the application publishes under one name.
struct LocalBatch: Sendable {
    var publisher: ClientID
    /// The records, each preceded by its length.
    var records: ByteBuffer
    /// Completed when the messages are published, and stored and replicated if their QoS requires it. Nil if the caller
    /// does not wait.
    var receipt: LocalReceipt?
}

/// The thread-safe queue through which the application's messages enter one shard, in order.
///
/// As with its mailbox, the shard is woken only once for everything that arrives before it drains the queue. When the
/// queue is full, publishers wait, so that even a fast application cannot exhaust memory.
final class LocalInbox: Sendable {
    /// The capacity of the queue, in bytes.
    static let bytesMax = 1024 * 1024
    /// The size of a batch, which is also the amount that a shard publishes per slice.
    static let batchBytes = 64 * 1024

    private struct Waiting: Sendable {
        var batch: LocalBatch
        var continuation: CheckedContinuation<Bool, Never>
    }

    private struct State {
        var batches = CircularBuffer<LocalBatch>(initialCapacity: 1)
        /// The last batch. Further messages of the same publisher may be appended to it.
        var last: LocalBatch?
        var bytes = 0
        /// Whether the shard has already been woken.
        var isArmed = false
        var isClosed = false
        /// The publishers that are waiting for space, in order.
        var waiting = CircularBuffer<Waiting>(initialCapacity: 1)

        mutating func append(_ batch: LocalBatch) {
            self.bytes += batch.records.readableBytes
            if self.canJoin(batch) {
                self.last?.records.writeImmutableBuffer(batch.records)
            } else {
                if let last = self.last.take() { self.batches.append(last) }
                self.last = batch
            }
        }

        /// This is a separate function because a live copy of `last` would make the next write copy all its records.
        private func canJoin(_ batch: LocalBatch) -> Bool {
            guard let last = self.last, last.receipt == nil, batch.receipt == nil else { return false }
            return last.publisher == batch.publisher && last.records.readableBytes < LocalInbox.batchBytes
        }

        mutating func popFirst() -> LocalBatch? {
            guard let batch = self.batches.popFirst() ?? self.last.take() else { return nil }
            self.bytes -= batch.records.readableBytes
            return batch
        }
    }

    private let state = Mutex(State())

    /// The number of calls that are waiting for space.
    var waitingCount: Int { self.state.withLock { $0.waiting.count } }

    // MARK: From any thread

    /// Enqueues a batch, waiting for space if necessary.
    ///
    /// - Returns: false if the broker has been stopped.
    func submit(_ batch: LocalBatch, _ mailbox: ShardMailbox) async -> Bool {
        if let isTaken = self.state.withLock({ Self.take(batch, &$0, mailbox) }) { return isTaken }
        return await withCheckedContinuation { continuation in
            let isTaken = self.state.withLock { state in
                let isTaken = Self.take(batch, &state, mailbox)
                if isTaken == nil { state.waiting.append(Waiting(batch: batch, continuation: continuation)) }
                return isTaken
            }
            if let isTaken { continuation.resume(returning: isTaken) }
        }
    }

    /// - Returns: nil if the queue is full.
    private static func take(_ batch: LocalBatch, _ state: inout State, _ mailbox: ShardMailbox) -> Bool? {
        guard !state.isClosed else { return false }
        guard state.waiting.isEmpty, state.bytes < Self.bytesMax else { return nil }
        Self.enqueue(batch, &state, mailbox)
        return true
    }

    /// Enqueues the broker's own batch without waiting, even after `close`. Must be called on a shard's loop.
    ///
    /// - Returns: false if at least `bytesMax` bytes are waiting.
    func offer(_ batch: LocalBatch, bytesMax: Int, _ mailbox: ShardMailbox) -> Bool {
        self.state.withLock { state in
            guard state.bytes < bytesMax else { return false }
            Self.enqueue(batch, &state, mailbox)
            return true
        }
    }

    private static func enqueue(_ batch: LocalBatch, _ state: inout State, _ mailbox: ShardMailbox) {
        state.append(batch)
        if !state.isArmed {
            state.isArmed = true
            mailbox.post(.command { $0.delivery.publishLocal() })
        }
    }

    /// Runs a command on the shard, unless the broker has stopped.
    ///
    /// An accepted command always runs: the inbox is closed on the shard's loop, which then still processes everything
    /// that was posted earlier.
    ///
    /// - Returns: false if the broker has been stopped.
    func post(to mailbox: ShardMailbox, _ command: @escaping @Sendable (Shard) -> Void) -> Bool {
        self.state.withLock { state in
            if !state.isClosed { mailbox.post(.command(command)) }
            return !state.isClosed
        }
    }

    // MARK: On the shard's loop

    /// Removes the next batch, and admits waiting publishers. After it returns nil, a new batch wakes the shard again.
    func next() -> LocalBatch? {
        var admitted: [CheckedContinuation<Bool, Never>] = []
        let batch = self.state.withLock { state in
            let batch = state.popFirst()
            while state.bytes < Self.bytesMax, let next = state.waiting.popFirst() {
                state.append(next.batch)
                admitted.append(next.continuation)
            }
            state.isArmed = batch != nil
            return batch
        }
        for continuation in admitted { continuation.resume(returning: true) }
        return batch
    }

    /// Refuses further batches. Those already accepted remain queued.
    func close() {
        let waiting = self.state.withLock { state in
            state.isClosed = true
            defer { state.waiting = CircularBuffer(initialCapacity: 1) }
            return state.waiting
        }
        for next in waiting { next.continuation.resume(returning: false) }
    }
}
