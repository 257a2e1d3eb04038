public import Protocol

/// The messages of an in-process subscription, from `Broker.messages(matching:buffer:)`.
///
/// The subscription lasts until the sequence and its iterators are released. Tasks that share a sequence divide its
/// messages between them. The sequence ends when the reading task is cancelled or the broker stops.
public struct LocalMessages: AsyncSequence, Sendable {
    public typealias Element = Message
    public typealias Failure = Never

    let subscription: LocalSubscription

    /// The number of messages dropped because the buffer was full.
    public var missed: Int { self.subscription.feed.missed }

    public func makeAsyncIterator() -> Iterator {
        Iterator(subscription: self.subscription)
    }

    /// Reads the messages one after another.
    public struct Iterator: AsyncIteratorProtocol {
        let subscription: LocalSubscription

        /// The next message, as soon as there is one; nil at the end.
        public mutating func next() async -> Message? {
            await self.next(isolation: #isolation)
        }

        /// The next message, as soon as there is one; nil at the end. Stays on the caller's actor.
        public mutating func next(isolation actor: isolated (any Actor)?) async -> Message? {
            let (subscription, feed) = (self.subscription, self.subscription.feed)
            while !Task.isCancelled {
                switch subscription.nextRetained() {
                case .message(let message): return message
                case .pause:
                    await Task.yield()
                    continue
                case .end: break
                }
                switch feed.next() {
                case .record(let record):
                    let now = subscription.shared.nowMilliseconds
                    if let message = Message(record: record, nowMilliseconds: now) { return message }
                case .none: await feed.wait()
                case .end: return nil
                }
            }
            return nil
        }
    }
}
