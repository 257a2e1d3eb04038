/// A session's subscriptions. They share the session's memory, so a large number can be searched off the loop.
private struct SubscriberSnapshot: Sendable {
    var client: String
    var isConnected: Bool
    var subscriptions: HeldSubscriptions
}

extension Broker {
    /// Lists a page of this node's subscriptions, ordered by client and filter. Blocks no event loop.
    ///
    /// A session that moves between shards during the call can be missed.
    ///
    /// - Parameters:
    ///   - pattern: Must match the client identifier or the filter.
    ///   - after: The last key of the previous page, or empty for the first page.
    package func listSubscriptions(
        matching pattern: IdentifierPattern?,
        after: [UInt8],
        countMax: Int
    ) async throws(BrokerStopped) -> (rows: [ListedSubscription], hasMore: Bool) {
        var selection: SubscriptionSelection = SubscriptionSelection(after: after, countMax: countMax)
        for shard in self.shards.indices {
            var next: Int? = 0
            while let slot: Int = next {
                let part: (clients: [SubscriberSnapshot], next: Int?)? = await self.search(shard, from: slot) {
                    [selection] in $0.findSubscribers(fromSlot: $1, selection, pattern)
                }
                guard let part else { throw BrokerStopped() }
                for subscriber in part.clients { selection.add(subscriber, matching: pattern) }
                next = part.next
            }
        }
        return selection.takePage()
    }
}

extension SubscriptionSelection {
    fileprivate mutating func add(_ subscriber: SubscriberSnapshot, matching pattern: IdentifierPattern?) {
        guard self.mayInclude(client: subscriber.client) else { return }
        let wantsAll: Bool = pattern?.matches(text: subscriber.client) ?? true
        for (filter, held) in subscriber.subscriptions where wantsAll || pattern?.matches(filter: filter) == true {
            self.add(
                ListedSubscription(
                    client: subscriber.client,
                    filter: filter.bytes,
                    qos: held.options.qos,
                    isConnected: subscriber.isConnected
                )
            )
        }
    }
}

extension IdentifierPattern {
    fileprivate func matches(filter: FilterKey) -> Bool {
        // The pointer avoids a copy and does not outlive the closure.
        filter.bytes.withUnsafeBytes { self.matches($0) }
    }

    /// Returns false if the session certainly does not match. A session with more than 512 bytes to search is not ruled
    /// out here, but searched off the event loop.
    fileprivate func mayMatch(_ session: Session) -> Bool {
        var budgetBytes: Int = 512 - session.clientID.text.utf8.count
        if budgetBytes < 0 || self.matches(text: session.clientID.text) { return true }
        return session.state.subscriptions.keys.contains { (filter: FilterKey) -> Bool in
            budgetBytes -= filter.bytes.count
            return budgetBytes < 0 || self.matches(filter: filter)
        }
    }
}

extension Shard {
    fileprivate func findSubscribers(
        fromSlot first: Int,
        _ selection: SubscriptionSelection,
        _ pattern: IdentifierPattern?
    ) -> (clients: [SubscriberSnapshot], next: Int?) {
        var found: [SubscriberSnapshot] = []
        let next: Int? = self.walkSessions(from: first, stepsMax: Self.listingStep) { session in
            guard !session.state.subscriptions.isEmpty, selection.mayInclude(client: session.clientID.text),
                pattern?.mayMatch(session) ?? true,
                let client: ClientStatus = self.describe(session, ClientSelection.Filter())
            else { return 0 }
            found.append(
                SubscriberSnapshot(
                    client: client.id,
                    isConnected: client.connected != nil,
                    subscriptions: session.state.subscriptions
                )
            )
            return Self.descriptionCost
        }
        return (found, next)
    }
}
