/// The connection state of a client.
public enum MQTTState: Hashable, Sendable {
    /// The client is trying to connect.
    case connecting
    /// A server has accepted the connection.
    case connected
    /// The client is waiting before its next round of connection attempts.
    case waiting
    /// The client has stopped and will not reconnect.
    case ended
}

/// A client's current connection state, followed by its changes. The sequence ends when the client stops.
public struct MQTTStates: AsyncSequence, Sendable {
    public typealias Element = MQTTState
    public typealias Failure = Never

    let feed: StateFeed

    public struct AsyncIterator: AsyncIteratorProtocol {
        fileprivate let feed: StateFeed
        fileprivate var last: MQTTState?

        /// Returns the next state, or `nil` if the sequence has ended or the task is cancelled. A slow consumer gets
        /// only the latest state.
        public mutating func next() async -> MQTTState? {
            guard self.last != .ended else { return nil }
            self.last = await self.feed.next(after: self.last)
            return self.last
        }
    }

    public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(feed: self.feed, last: nil) }
}

extension MQTTClient {
    /// The current connection state, followed by its changes. ``MQTTStates/changes`` adds their causes.
    public var states: MQTTStates { MQTTStates(feed: self.stateFeed) }

    /// Waits until the client is connected.
    ///
    /// - Throws: ``MQTTError`` if the client stops or the task is cancelled.
    public func waitForConnection() async throws(MQTTError) {
        for await state in self.states where state == .connected { return }
        throw Task.isCancelled ? .cancelled : .ended
    }
}
