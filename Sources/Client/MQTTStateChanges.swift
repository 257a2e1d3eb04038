/// A change of a client's connection state, with its cause.
public struct MQTTStateChange: Hashable, Sendable {
    /// The new state.
    public let state: MQTTState
    /// Why a connection ended, a connection attempt failed or the client stopped. It is `nil` for other changes.
    ///
    /// Its `reason` is the MQTT reason code, if there is one. Its `code` is `notConnected` if the client tries again,
    /// and `ended` if the application stopped the client. Otherwise it is the error that ``MQTTClient/run()`` throws.
    public let cause: MQTTError?
}

/// A client's latest state change, followed by each later one. The sequence ends when the client stops.
///
/// Every failed connection attempt is a change, even though the state remains `connecting`. A consumer that falls more
/// than 64 changes behind misses the oldest.
public struct MQTTStateChanges: AsyncSequence, Sendable {
    public typealias Element = MQTTStateChange
    public typealias Failure = Never

    let feed: StateFeed
    /// The number of the first change.
    let first: Int

    /// Iterates over a client's state changes.
    public struct AsyncIterator: AsyncIteratorProtocol {
        fileprivate let feed: StateFeed
        /// The number of the next change; nil after the last one.
        fileprivate var number: Int?

        /// Returns the next change, or `nil` if the sequence has ended or the task is cancelled.
        public mutating func next() async -> MQTTStateChange? {
            guard let wanted = self.number, let (number, change) = await self.feed.change(from: wanted) else {
                return nil
            }
            self.number = change.state == .ended ? nil : number + 1
            return change
        }
    }

    public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(feed: self.feed, number: self.first) }
}

extension MQTTStates {
    /// The state changes with their causes, which say why a connection ended.
    public var changes: MQTTStateChanges { MQTTStateChanges(feed: self.feed, first: self.feed.latestNumber) }
}
