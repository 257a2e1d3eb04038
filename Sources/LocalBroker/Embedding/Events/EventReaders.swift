import Synchronization

/// The consumers of this node's events. Shared by all shards.
final class EventReaders: Sendable {
    private struct State {
        var feeds: [EventFeed] = []
        var isFinished = false
    }

    private let state = Mutex(State())
    /// The kinds that have a consumer. Events of other kinds cost only a load of this value.
    private let wanted = Atomic<UInt32>(0)

    @inline(__always)
    func want(_ kinds: BrokerEvent.Kinds) -> Bool {
        self.wanted.load(ordering: .relaxed) & kinds.rawValue != 0
    }

    /// Adds a consumer of future events.
    func open(_ kinds: BrokerEvent.Kinds, _ buffer: FeedBuffer) -> EventFeed {
        let feed = EventFeed(kinds, buffer)
        let isFinished = self.state.withLock { state in
            if !state.isFinished { state.feeds.append(feed) }
            self.updateWanted(state)
            return state.isFinished
        }
        if isFinished { feed.finish() }
        return feed
    }

    /// Removes a consumer.
    func close(_ feed: EventFeed) {
        self.state.withLock { state in
            state.feeds.removeAll { $0 === feed }
            self.updateWanted(state)
        }
    }

    private func updateWanted(_ state: State) {
        let kinds = state.feeds.reduce(into: BrokerEvent.Kinds()) { $0.formUnion($1.kinds) }
        self.wanted.store(kinds.rawValue, ordering: .relaxed)
    }

    /// Adds events to every feed before returning, so that any event that results from them is ordered after them.
    func add(_ events: [BrokerEvent]) {
        for feed in self.state.withLock({ $0.feeds }) { feed.add(events) }
    }

    /// Ends all feeds. Call it when the broker has stopped.
    func finish() {
        let feeds = self.state.withLock { state in
            state.isFinished = true
            defer { state.feeds = [] }
            return state.feeds
        }
        self.wanted.store(0, ordering: .relaxed)
        for feed in feeds { feed.finish() }
    }
}
