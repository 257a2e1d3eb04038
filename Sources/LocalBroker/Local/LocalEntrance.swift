import NIOCore
import Synchronization

/// Messages that the application publishes under one name.
struct LocalBatch: Sendable {
    var publisher: ClientID
    /// Each preceded by its length.
    var records: ByteBuffer
    /// Is told when they are published, and safe if their QoS asks for it; nil if nobody waits for that.
    var receipt: LocalReceipt?
}

/// The application's way into one shard, from any thread. Messages wait here in order until the shard takes them.
///
/// The shard is woken once for all that comes until it looks, as by its mailbox. If much waits, who publishes must wait
/// too: so an application cannot fill the memory, however fast it is.
final class LocalEntrance: Sendable {
    /// How many bytes may wait.
    static let bytesMax = 1024 * 1024
    /// The size of a batch, and what a shard publishes at a time.
    static let batchBytes = 64 * 1024

    private struct Waiting: Sendable {
        var batch: LocalBatch
        var continuation: CheckedContinuation<Bool, Never>
    }

    private struct State {
        var batches = CircularBuffer<LocalBatch>(initialCapacity: 1)
        /// The last batch. Further messages of the same publisher may join it.
        var last: LocalBatch?
        var bytes = 0
        /// The shard knows that there is something.
        var isArmed = false
        var isClosed = false
        /// Who waits for room, in order.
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

        /// A function of its own: a copy of `last` that was still there would have all its records copied by the next write.
        private func canJoin(_ batch: LocalBatch) -> Bool {
            guard let last = self.last, last.receipt == nil, batch.receipt == nil else { return false }
            return last.publisher == batch.publisher && last.records.readableBytes < LocalEntrance.batchBytes
        }

        mutating func popFirst() -> LocalBatch? {
            guard let batch = self.batches.popFirst() ?? self.last.take() else { return nil }
            self.bytes -= batch.records.readableBytes
            return batch
        }
    }

    private let state = Mutex(State())

    /// Whether the broker has been stopped, or is being stopped.
    var isClosed: Bool { self.state.withLock { $0.isClosed } }

    /// How many calls wait for room.
    var waitingCount: Int { self.state.withLock { $0.waiting.count } }

    // MARK: From any thread

    /// Hands in a batch. Waits while there is no room for it.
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

    /// - Returns: nil if there is no room.
    private static func take(_ batch: LocalBatch, _ state: inout State, _ mailbox: ShardMailbox) -> Bool? {
        guard !state.isClosed else { return false }
        guard state.waiting.isEmpty, state.bytes < Self.bytesMax else { return nil }
        Self.enqueue(batch, &state, mailbox)
        return true
    }

    /// Hands in a batch of the broker's own without waiting, even after `close`. Must be called on a shard's loop.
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

    /// Has the shard do something, unless the broker has been stopped.
    ///
    /// It will be done: the entrance is closed on the shard's loop, which goes on after that for all that was posted before.
    ///
    /// - Returns: false if the broker has been stopped.
    func post(to mailbox: ShardMailbox, _ command: @escaping @Sendable (Shard) -> Void) -> Bool {
        self.state.withLock { state in
            if !state.isClosed { mailbox.post(.command(command)) }
            return !state.isClosed
        }
    }

    // MARK: On the shard's loop

    /// Takes the next batch, which makes room for others. If there is none, the shard will be woken for the next one.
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

    /// Takes nothing from now on. What was taken before is still there.
    func close() {
        let waiting = self.state.withLock { state in
            state.isClosed = true
            defer { state.waiting = CircularBuffer(initialCapacity: 1) }
            return state.waiting
        }
        for next in waiting { next.continuation.resume(returning: false) }
    }
}
