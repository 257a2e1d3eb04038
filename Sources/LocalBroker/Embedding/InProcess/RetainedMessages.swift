public import Protocol

/// Retained messages in topic order, from ``Broker/retainedMessages(matching:)``.
///
/// The sequence loads messages on demand, so it uses little memory. It may miss concurrent changes, but never repeats a
/// topic. It ends early if the reading task is cancelled.
public struct RetainedMessages: AsyncSequence, Sendable {
    public typealias Element = Message
    public typealias Failure = Never

    let walk: RetainedWalk
    let shared: BrokerShared

    public func makeAsyncIterator() -> Iterator {
        Iterator(walk: self.walk, shared: self.shared)
    }

    /// Reads the messages one after another.
    public struct Iterator: AsyncIteratorProtocol {
        var walk: RetainedWalk
        let shared: BrokerShared

        /// The next message; nil at the end.
        public mutating func next() async -> Message? {
            await self.next(isolation: #isolation)
        }

        /// The next message; nil at the end. Stays on the caller's actor.
        public mutating func next(isolation actor: isolated (any Actor)?) async -> Message? {
            while !Task.isCancelled {
                switch self.walk.next(in: self.shared) {
                case .message(let message): return message
                case .pause: await Task.yield()
                case .end: return nil
                }
            }
            return nil
        }
    }
}
