import Protocol

extension SessionState {
    /// Adds the subscriptions of a session from another node, and numbers the shared ones in order.
    ///
    /// - Returns: their routes.
    mutating func addMigrated(
        _ subscriptions: [(filter: [UInt8], held: HeldSubscription)],
        as subscriber: SubscriberID,
        isStored: Bool
    ) -> [RouteOperation] {
        self.isOfflineInGroups = true
        var operations: [RouteOperation] = []
        for (filter, held) in subscriptions {
            let isNew: Bool = self.subscriptions.updateValue(held, forKey: FilterKey(filter)) == nil
            if isNew { self.filterBytes += filter.count }
            var route: Route = Route(
                subscriber: subscriber,
                options: held.options,
                subscriptionIdentifier: held.identifier
            )
            route.options.isStored = isStored
            // The expiry interval is unknown until the session's state arrives. The route counts as persistent
            // meanwhile, so that no message is dropped or acknowledged too early.
            route.options.isPersistent = true
            if filter.starts(with: "$share/".utf8), let share = self.shares.assign(filter) {
                route.share = share
                operations.append(.subscribe(filter: filter, route))
                operations.append(.setOffline(filter: filter, subscriber, true))
            } else {
                operations.append(.subscribe(filter: filter, route))
            }
        }
        return operations
    }

    /// A copy for encoding that has only a part of the queue.
    func replacingMessages(with messages: SessionQueue) -> SessionState {
        var copy: SessionState = self
        copy.queue = messages
        copy.queue.lastPacketID = self.queue.lastPacketID
        return copy
    }
}
