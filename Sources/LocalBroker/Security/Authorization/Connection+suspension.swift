import Logging
import NIOCore
import Protocol
import Support

/// Logs and applies the changes of a client's `Suspension`.
extension Connection {
    /// Applies new rules to the will and the subscriptions. A migrating session is checked when it arrives.
    func reauthorizeTopics() {
        self.authorization.checkNextMessage()
        if let access: ClientAccess = self.clientAccess, let session: Session = self.session,
            access.suspension.onNewRules(access.rules, will: self.will), let will: StoredWill = self.will
        {
            self.onChanged(will, isDenied: access.suspension.hasWill, session)
        }
        self.beginCheckingMessages()
    }

    private func onChanged(_ will: StoredWill, isDenied: Bool, _ session: Session) {
        // A restart or failover publishes any stored will, so a denied will must be removed from storage.
        if isDenied { self.shard.forgetWill(of: session) } else { self.shard.storeWill(will, of: session) }
        let event: String = isDenied ? "suspended: client is not" : "resumed: client is again"
        self.shard.logger.notice("will \(event) authorized to publish to its topic", metadata: self.metadata)
    }

    /// Discards a suspended will when the connection ends. Must be called before the will is published.
    func endSuspension() {
        guard let suspension: Suspension = self.clientAccess?.suspension else { return }
        if suspension.hasWill { self.will = nil }
        // The next login may restore the permission, so the offline session must not keep this connection's filter.
        if !suspension.filters.isEmpty { self.session?.readable = .unknown }
    }

    /// Checks the subscriptions of a session that the client resumes, and calls `body` now or later. `isDecided` is
    /// false if the authorizer or the service did not respond in time.
    func authorizeSubscriptions(of session: Session, _ body: @escaping (_ isDecided: Bool) -> Void) {
        guard let access: ClientAccess = self.clientAccess, access.hasRules else { return body(true) }
        if access.checksTopics { access.suspension.requireApproval(of: session) }
        self.requestApproval(access, session) { (isDecided: Bool) in
            if isDecided { self.updateSuspension(of: session) }
            body(isDecided)
        }
    }

    private func requestApproval(_ access: ClientAccess, _ session: Session, _ body: @escaping (Bool) -> Void) {
        var checks: [FilterKey: TopicCheck] = [:]
        for filter in access.suspension.unapproved {
            guard let qos: UInt8 = session.state.subscriptions[filter]?.options.qos,
                let check: TopicCheck = access.check(about: filter.bytes, qos: qos)
            else {
                access.suspension.approve(filter)
                continue
            }
            if access.rules?.coverage(of: filter.bytes, qos: qos) != .nothing { checks[filter] = check }
        }
        guard !checks.isEmpty else { return body(true) }
        self.checkTopics(Array(checks.values), access) { (responses: [TopicCheck: Bool], isComplete: Bool) in
            for (filter, check) in checks where responses[check] == true { access.suspension.approve(filter) }
            body(isComplete)
        }
    }

    /// Determines which subscriptions are suspended.
    func updateSuspension(of session: Session) {
        guard let access: ClientAccess = self.clientAccess else { return self.shard.suspendShares([], of: session) }
        for filter in access.suspension.update(access.rules, of: session) {
            let isDenied: Bool = access.suspension.filters.contains(filter)
            let event: String = isDenied ? "suspended: client is not" : "resumed: client is again"
            let name: String = String(decoding: filter.bytes, as: UTF8.self).logged
            self.shard.logger.notice(
                "subscription \(event) authorized to subscribe to '\(name)'",
                metadata: self.metadata
            )
        }
        self.shard.suspendShares(access.suspension.filters.filter(\.isShared), of: session)
        if self.session != nil { self.scheduleRecheck(access) }
    }

    /// Asks about unapproved subscriptions again later, because no event reports that the authorizer or the service has
    /// changed its decision.
    private func scheduleRecheck(_ access: ClientAccess) {
        guard access.suspension.beginRecheck() else { return }
        let delay: TimeAmount = min(max(self.cacheTime(access), .seconds(1)), .minutes(1))
        self.shard.eventLoop.assumeIsolated().scheduleTask(in: delay) { [weak self] in
            guard let self, let session: Session = self.session else { return }
            self.shard.beginTick()
            self.requestApproval(access, session) { _ in
                access.suspension.endRecheck()
                self.beginCheckingMessages()
            }
        }
    }
}

extension Shard {
    /// Removes a session from the share groups of `filters`, because the messages that these groups assign to it would
    /// be lost. The session rejoins any other group from which it was suspended.
    func suspendShares(_ filters: Set<FilterKey>, of session: Session) {
        guard !filters.isEmpty || !session.state.occasional.suspendedShares.isEmpty else { return }
        var operations: [RouteOperation] = filters.map { .unsubscribe(filter: $0.bytes, session.subscriberID) }
        for filter in exchange(&session.state.occasional.suspendedShares, with: filters).subtracting(filters) {
            guard let held: HeldSubscription = session.state.subscriptions[filter],
                let share: UInt16 = session.state.shares.number(of: filter.bytes)
            else { continue }
            let route = Route(
                subscriber: session.subscriberID,
                options: SubscriptionOptions(
                    rawValue: held.options.rawValue | Self.options(ofEachRouteOf: session).rawValue
                ),
                subscriptionIdentifier: held.identifier,
                share: share
            )
            operations.append(.subscribe(filter: filter.bytes, route))
            operations.append(.setOffline(filter: filter.bytes, session.subscriberID, session.state.isOfflineInGroups))
        }
        if !operations.isEmpty { self.shared.routes.apply(operations) }
        if !filters.isEmpty, session.connection != nil { self.jobs.review(session) }
    }
}
