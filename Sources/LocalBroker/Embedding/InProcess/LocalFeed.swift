import NIOCore
import Synchronization

/// Carries messages from a shard to an in-process subscriber, which runs on another thread.
final class LocalFeed: Sendable {
    enum Next {
        /// A message record.
        case record(ByteBuffer)
        case none
        /// The feed has ended.
        case end
    }

    /// The subscriber's backlog and progress.
    struct Load {
        var count = 0
        var bytes = 0
        /// The totals that the subscriber has read so far.
        var countTaken: UInt64 = 0
        var bytesTaken: UInt64 = 0
        var lastTaken = NIODeadline.now()
    }

    private struct State {
        var queue: FeedQueue
        var load = Load()
        var isEnded = false
        var readers: [CheckedContinuation<Void, Never>] = []

        mutating func takeReaders() -> [CheckedContinuation<Void, Never>] { exchange(&self.readers, with: []) }
    }

    let buffer: FeedBuffer
    /// Completed once the subscription is in effect.
    let opened = LocalReceipt()
    private let state: Mutex<State>

    init(_ buffer: FeedBuffer) {
        var buffer = buffer
        // Clamp the limits, so that arithmetic on them cannot overflow.
        buffer.count = min(max(1, buffer.count), BrokerConfiguration.bytesMax)
        buffer.bytes = min(max(1, buffer.bytes), BrokerConfiguration.bytesMax)
        self.buffer = buffer
        self.state = Mutex(State(queue: FeedQueue(buffer)))
        self.opened.begin()
    }

    /// The number of messages dropped because the buffer was full.
    var missed: Int { self.state.withLock { $0.queue.missed } }

    var load: Load {
        self.state.withLock { state in
            var load = state.load
            load.count = state.queue.count
            load.bytes = state.queue.bytes
            return load
        }
    }

    // MARK: The shard

    /// - Parameter records: each preceded by its length, as in `FeedQueue`.
    func append(_ records: ByteBuffer, count: Int) {
        let readers = self.state.withLock { state in
            state.queue.append(records, count: count)
            if !state.readers.isEmpty { state.load.lastTaken = .now() }
            return state.takeReaders()
        }
        for reader in readers { reader.resume() }
    }

    /// Ends the feed. The subscriber still receives the queued messages.
    func end() {
        self.opened.end(.stopped)
        let readers = self.state.withLock { state in
            state.isEnded = true
            return state.takeReaders()
        }
        for reader in readers { reader.resume() }
    }

    // MARK: The reader

    func next() -> Next {
        self.state.withLock { state in
            guard let record = state.queue.popFirst() else { return state.isEnded ? .end : .none }
            if self.buffer.whenFull == .slowPublishers {
                state.load.countTaken += 1
                state.load.bytesTaken += UInt64(record.readableBytes)
                state.load.lastTaken = .now()
            }
            return .record(record)
        }
    }

    /// Waits until `next` may have a record to return, the feed ends or the task is cancelled.
    func wait() async {
        await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let waits = self.state.withLock { state in
                    // A later cancellation finds the continuation in `readers`.
                    let waits = !state.isEnded && state.queue.count == 0 && !Task.isCancelled
                    if waits { state.readers.append(continuation) }
                    return waits
                }
                if !waits { continuation.resume() }
            }
        } onCancel: {
            // Readers that were not cancelled check the queue and wait again.
            for reader in self.state.withLock({ $0.takeReaders() }) { reader.resume() }
        }
    }
}
