import NIOCore
import Protocol
import Synchronization

/// An in-process subscription, which ends when it is deallocated.
///
/// To the broker it is a session without a client, whose messages go to a feed.
final class LocalSubscription: Sendable {
    let feed: LocalFeed
    let shared: BrokerShared
    private let session: NIOLoopBound<Session>
    private let shard: Int
    private let filters: [[UInt8]]
    /// The retained messages that have yet to be read. `hasRetained` avoids taking the lock once there are none.
    private let retained: Mutex<RetainedWalk>
    private let hasRetained = Atomic(true)

    fileprivate init(_ feed: LocalFeed, _ session: Session, _ filters: [[UInt8]], _ shard: Shard) {
        self.feed = feed
        self.shared = shard.shared
        self.session = NIOLoopBound(session, eventLoop: shard.eventLoop)
        self.shard = shard.index
        self.filters = filters
        // Shared subscriptions get no retained messages. (MQTT 5, section 4.8.2)
        self.retained = Mutex(RetainedWalk(filters.filter { !RouteTrie.isShared($0) }))
    }

    deinit {
        let (session, filters) = (self.session, self.filters)
        // If the broker has stopped, there is nothing to clean up.
        _ = self.shared.inboxes[self.shard].post(to: self.shared.mailboxes[self.shard]) { shard in
            shard.close(session.value, filters)
        }
    }

    /// Waits until the routes are visible to all publishers, including those on other nodes.
    fileprivate func open() async throws(BrokerRefusal) {
        try await self.feed.opened.result()
        // Messages that are retained from now on arrive through the feed.
        self.retained.withLock { $0.begin(in: self.shared) }
    }

    /// The next retained message. Retained messages precede all others.
    func nextRetained() -> RetainedWalk.Step {
        guard self.hasRetained.load(ordering: .relaxed) else { return .end }
        return self.retained.withLock { walk in
            let step = walk.next(in: self.shared)
            if case .end = step { self.hasRetained.store(false, ordering: .relaxed) }
            return step
        }
    }
}

extension Broker {
    /// Subscribes the application.
    ///
    /// - Parameter filters: valid filters without duplicates.
    func subscribe(_ filters: [[UInt8]], _ buffer: FeedBuffer) async throws(BrokerRefusal) -> LocalSubscription {
        let feed = LocalFeed(buffer)
        // A subscription works equally well on any shard.
        let index = Int.random(in: 0..<self.shared.shardCount)
        let subscription: LocalSubscription? = await withCheckedContinuation { continuation in
            let isOpen = self.shared.inboxes[index].post(to: self.shared.mailboxes[index]) { shard in
                continuation.resume(returning: shard.open(feed, filters))
            }
            if !isOpen { continuation.resume(returning: nil) }
        }
        guard let subscription else { throw .stopped }
        try await subscription.open()
        return subscription
    }
}

extension Shard {
    fileprivate func open(_ feed: LocalFeed, _ filters: [[UInt8]]) -> LocalSubscription {
        self.delivery.watchLoop()
        // No client has an empty identifier, and a session in the `departing` phase is neither counted nor listed.
        let session = self.makeTransient(ClientID(text: ""))
        session.lifecycle.depart()
        session.feed = FeedOutlet(feed, eventLoop: self.eventLoop)
        session.lifecycle.onRouted()
        let operations = filters.map { filter -> RouteOperation in
            var route = Route(subscriber: session.subscriberID, options: SubscriptionOptions(qos: 0))
            if RouteTrie.isShared(filter) { route.share = session.state.shares.assign(filter) ?? 0 }
            return .subscribe(filter: filter, route)
        }
        let shared = self.shared
        session.lacksEarlier(shared)
        shared.routes.apply(
            operations,
            published: {
                guard shared.peerCount.load(ordering: .relaxed) > 0, let observer = shared.observer.withLock({ $0 })
                else { return feed.opened.end() }
                observer.whenPeersKnow(isPersistent: false) { _ in feed.opened.end() }
            }
        )
        return LocalSubscription(feed, session, filters, self)
    }

    fileprivate func close(_ session: Session, _ filters: [[UInt8]]) {
        session.feed = nil
        let operations = filters.map { RouteOperation.unsubscribe(filter: $0, session.subscriberID) }
        self.retire(session, operations) { self.forget($0) }
    }
}
