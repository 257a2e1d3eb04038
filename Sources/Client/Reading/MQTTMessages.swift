/// The messages of a subscription, in order of arrival.
///
/// The sequence ends when the client stops, and throws if an error stopped it.
public struct MQTTMessages: AsyncSequence, Sendable {
    public typealias Element = MQTTMessage
    public typealias Failure = MQTTError

    let feed: MessageFeed

    /// The number of QoS 0 messages dropped because the buffer was full.
    public var missed: Int { self.feed.missed }

    public struct AsyncIterator: AsyncIteratorProtocol {
        private let feed: MessageFeed
        /// Messages already taken from the feed.
        private var ready = ReadyMessages()

        fileprivate init(_ feed: MessageFeed) {
            self.feed = feed
        }

        /// Whether the next message is available without waiting.
        package var hasNext: Bool { !self.ready.isEmpty || self.feed.hasNext }

        /// The next message, if it was already taken from the feed. This is faster than `next`, which looks up the
        /// task's executor.
        package mutating func nextReady() -> MQTTMessage? { self.ready.popFirst(self.feed.client) }

        /// Returns the next message, or `nil` if the sequence has ended or the task is cancelled.
        public mutating func next() async throws(MQTTError) -> MQTTMessage? { try await self.next(isolation: nil) }

        /// Returns the next message without leaving the caller's actor, or `nil` at the end.
        public mutating func next(isolation actor: isolated (any Actor)?) async throws(MQTTError) -> MQTTMessage? {
            // The loop is inline, because a call to another `async` function would cost more than everything else.
            while true {
                if let message = self.ready.popFirst(self.feed.client) { return message }
                let end = self.feed.take(into: &self.ready)
                guard self.ready.isEmpty else { continue }
                if let end {
                    try end.get()
                    return nil
                }
                if Task.isCancelled { return nil }
                await self.feed.wait()
            }
        }
    }

    public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(self.feed) }
}
