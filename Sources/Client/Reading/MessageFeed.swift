import NIOCore
import Protocol
import Synchronization

/// Passes messages from the client's event loop to one reader. Thread-safe.
final class MessageFeed: Sendable {
    struct Item {
        var message: Message
        var incoming: IncomingMessage?
    }

    fileprivate struct State {
        var items = MessageBatches()
        /// Whether the buffer is full, so that the connection must not be read.
        var isHolding = false
        var missed = 0
        var followsGap = false
        var isRead = false
        /// The message that the reader is processing.
        var current: Item?
        var end: Result<Void, MQTTError>?
        var waiting: [CheckedContinuation<Void, Never>] = []

        mutating func takeWaiting() -> [CheckedContinuation<Void, Never>] { exchange(&self.waiting, with: []) }
    }

    let options: ReadingOptions
    let client: Mailbox
    private let state = Mutex(State())

    init(_ options: ReadingOptions, _ client: Mailbox) {
        self.options = options
        self.client = client
    }

    /// The number of QoS 0 messages dropped because the buffer was full.
    var missed: Int { self.state.withLock { $0.missed } }

    var hasNext: Bool { self.state.withLock { !$0.items.isEmpty } }

    /// Whether reading from the connection must pause until the reader catches up.
    var isHolding: Bool { self.state.withLock { $0.isHolding } }

    /// Whether the application reads this feed.
    var isRead: Bool { self.state.withLock { $0.isRead } }

    func setRead() {
        self.state.withLock { $0.isRead = true }
    }

    // MARK: The event loop

    /// Moves all of `items` into the feed.
    ///
    /// - Returns: the messages that are to be acknowledged immediately.
    func append(_ items: inout MessageBatches) -> [IncomingMessage] {
        let isAcknowledged = self.options.acknowledging == .onArrival && items.countQoS0 < items.count
        let finished = isAcknowledged ? items.all.compactMap(\.incoming) : []
        let countMax = max(1, self.options.bufferCount)
        let waiting = self.state.withLock { state in
            state.items.append(&items)
            if self.options.holdsConnection {
                state.isHolding = state.isHolding || state.items.countQoS0 > countMax
            } else {
                while state.items.countQoS0 > countMax {
                    state.items.dropOldestQoS0()
                    state.missed += 1
                }
            }
            return state.takeWaiting()
        }
        for reader in waiting { reader.resume() }
        return finished
    }

    /// The client is connected again.
    ///
    /// - Parameter first: the first `IncomingMessage.number` of the new connection.
    func onConnected(hasSession: Bool, first: UInt64) {
        self.state.withLock { state in
            if hasSession {
                // The server redelivers QoS 1 messages. QoS 2 messages are kept, because the session discards their
                // redeliveries.
                state.items.removeAll { item in
                    item.incoming.map { $0.qos == .atLeastOnce && $0.number < first } ?? false
                }
            } else {
                state.followsGap = true
            }
        }
    }

    /// Empties the feed when its reader has unsubscribed.
    ///
    /// - Returns: the messages that the reader has not acknowledged.
    func abandon() -> [Item] {
        self.state.withLock { state in
            let unfinished = (state.current.map { [$0] } ?? []) + state.items.all
            state.items.removeAll()
            state.current = nil
            return self.options.acknowledging == .onArrival ? [] : unfinished.filter { $0.incoming != nil }
        }
    }

    /// Ends the feed. The reader still gets the buffered messages first.
    func end(_ result: Result<Void, MQTTError>) {
        let waiting = self.state.withLock { state in
            if state.end == nil { state.end = result }
            return state.takeWaiting()
        }
        for reader in waiting { reader.resume() }
    }

    // MARK: The reader

    /// Finishes the message that the reader is processing, so that it can be acknowledged.
    func finishCurrent() {
        guard let incoming = self.state.withLock({ $0.current.take()?.incoming }) else { return }
        _ = self.client.post(.finish(incoming, .success, nil))
    }

    /// Takes several messages if all buffered ones have QoS 0, and otherwise one.
    ///
    /// - Returns: the feed's result if it is empty and has ended.
    func take(into ready: inout ReadyMessages) -> Result<Void, MQTTError>? {
        var finished: IncomingMessage?
        let (end, shouldResume) = self.state.withLock { state -> (Result<Void, MQTTError>?, Bool) in
            // Requesting the next message finishes the previous one.
            finished = state.current.take()?.incoming
            guard !state.items.isEmpty else { return (state.end, false) }
            ready.followsGap = state.followsGap
            state.followsGap = false
            let takesMany = state.items.countQoS0 == state.items.count
            if takesMany, MessageBatches.batchCount <= 1 + self.options.bufferCount / 4 {
                ready.items = state.items.popBatch()
            } else {
                var remaining = takesMany ? 1 + self.options.bufferCount / 4 : 1
                while remaining > 0, let item = state.items.popFirst() {
                    remaining -= 1
                    if item.incoming != nil, self.options.acknowledging == .afterProcessing { state.current = item }
                    ready.items.append(item)
                }
            }
            let shouldResume = state.isHolding && state.items.countQoS0 <= self.options.bufferCount / 2
            if shouldResume { state.isHolding = false }
            return (nil, shouldResume)
        }
        if let finished { _ = self.client.post(.finish(finished, .success, nil)) }
        // Wake the event loop, so that it resumes reading from the connection.
        if shouldResume { _ = self.client.post(.call { _ in }) }
        return end
    }

    /// Waits until a message is available or the feed has ended.
    func wait() async {
        await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let waits = self.state.withLock { state in
                    let waits = state.items.isEmpty && state.end == nil && !Task.isCancelled
                    if waits { state.waiting.append(continuation) }
                    return waits
                }
                if !waits { continuation.resume() }
            }
        } onCancel: {
            for reader in self.state.withLock({ $0.takeWaiting() }) { reader.resume() }
        }
    }
}

/// The messages that a reader has taken from its feed but not yet consumed.
struct ReadyMessages {
    var items = ShrinkingDeque<MessageFeed.Item>()
    /// Whether the server lost the session before the first of these messages.
    var followsGap = false

    var isEmpty: Bool { self.items.isEmpty }

    mutating func popFirst(_ client: Mailbox) -> MQTTMessage? {
        guard let item = self.items.popFirst() else { return nil }
        defer { self.followsGap = false }
        return MQTTMessage(item, followsGap: self.followsGap, client: client)
    }
}
