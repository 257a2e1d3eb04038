/// The events of a node, in order. The sequence ends once the broker has stopped and the buffer is empty.
///
/// Tasks that share a sequence divide its events between them. To give each task every event, call
/// `Broker.events(_:buffer:)` once per task.
public struct BrokerEvents: AsyncSequence, Sendable {
    public typealias Element = BrokerEvent
    public typealias Failure = Never

    private let reader: EventReader

    init(_ kinds: BrokerEvent.Kinds, _ buffer: FeedBuffer, of readers: EventReaders) {
        self.reader = EventReader(readers.open(kinds, buffer), of: readers)
    }

    /// An iterator over the events.
    public struct AsyncIterator: AsyncIteratorProtocol {
        fileprivate let reader: EventReader

        /// The next event; nil after the last one, or if the task is cancelled.
        public mutating func next() async -> BrokerEvent? { await self.reader.feed.next() }
    }

    public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(reader: self.reader) }
}

/// Closes the feed when the sequence and its iterators are gone.
private final class EventReader: Sendable {
    let feed: EventFeed
    private let readers: EventReaders

    init(_ feed: EventFeed, of readers: EventReaders) {
        self.feed = feed
        self.readers = readers
    }

    deinit { self.readers.close(self.feed) }
}

extension Broker {
    /// Returns this node's future events. The broker collects them until the sequence is released.
    ///
    /// ```swift
    /// for await event in broker.events() {
    ///     switch event {
    ///     case .connected(let client): print("+", client.clientID)
    ///     case .disconnected(let client, let ending): print("-", client.clientID, ending)
    ///     case .missed(let count): print("too slow for", count)  // call `clients` for the current state
    ///     default: break
    ///     }
    /// }
    /// ```
    ///
    /// Events for one client identifier are in order. When a new connection replaces an old one, `disconnected`
    /// precedes `connected`.
    ///
    /// The broker never waits for a consumer. By default, a full buffer drops the oldest events and reports `missed`.
    ///
    /// When a session migrates, the old node reports `disconnected` and the new node reports `connected`. Neither
    /// reports `sessionEnded`.
    ///
    /// - Parameter kinds: The kinds of events to report. Other kinds have no overhead.
    /// - Parameter buffer: The limits for unread events.
    public func events(_ kinds: BrokerEvent.Kinds = .clients, buffer: FeedBuffer = .init()) -> BrokerEvents {
        BrokerEvents(kinds, buffer, of: self.shared.events)
    }
}
