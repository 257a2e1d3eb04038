import Logging
import NIOCore
import Protocol
import Support
import Synchronization

/// Changes a session's subscriptions, for its client or for the application.
extension Shard {
    /// The most subscriptions for which capacity is reserved at once. A packet may have more filters, but they could
    /// all be duplicates.
    private static let reservedMax = 1024

    /// Subscribes a session. `apply` must follow, and then `expectRetained`.
    ///
    /// - Parameter identifier: the subscription identifier; 0 for none.
    func subscribe(
        _ session: Session,
        to requests: [SubscriptionRequest],
        identifier: UInt32 = 0
    ) -> SubscriptionChange {
        let change = self.beginSubscribing(session, count: requests.count, identifier: identifier)
        for request in requests { self.subscribe(session, to: request, change) }
        if session.connection == nil { session.readable = .unknown }
        session.connection?.onSubscribed(change, byApplication: true)
        return change
    }

    /// Begins a change whose requests are parsed one at a time. `subscribe` must follow for each.
    func beginSubscribing(_ session: Session, count: Int, identifier: UInt32) -> SubscriptionChange {
        let change = self.takeChange()
        change.isOwed = session.state.storedNumber != 0 && !self.shared.retained.isEmpty
        change.takenCount = self.shared.takenMessages.withLock(\.count)
        change.route = Route(
            subscriber: session.subscriberID,
            options: Self.options(ofEachRouteOf: session),
            subscriptionIdentifier: identifier
        )
        guard count > 1 else { return change }
        change.reasons.reserveCapacity(count)
        change.operations.reserveCapacity(count)
        change.retained.reserveCapacity(count)
        let room = session.state.subscriptions.count + min(count, Self.reservedMax)
        session.state.subscriptions.reserveCapacity(room)
        return change
    }

    @inline(__always)
    func subscribe(_ session: Session, to request: SubscriptionRequest, _ change: SubscriptionChange) {
        let reasonCode = request.reasonCode ?? self.refusal(of: request.filter, for: session)
        change.reasons.append(reasonCode ?? self.add(request, to: session, change))
    }

    /// The route options that all of a session's subscriptions share.
    static func options(ofEachRouteOf session: Session) -> SubscriptionOptions {
        let isBridge = session.connection?.connect.isBridge ?? false
        var options = SubscriptionOptions(qos: 0, noLocal: isBridge, retainAsPublished: isBridge)
        options.isStored = session.state.storedNumber != 0
        options.isBridge = session.isBridge
        options.isPersistent = session.state.expirySeconds > 0
        options.needsNoRepeated = session.state.needsNoRepeated
        return options
    }

    @inline(__always)
    private func add(_ request: SubscriptionRequest, to session: Session, _ change: SubscriptionChange) -> ReasonCode {
        let filter = request.filter
        let isShared = request.isShared
        var route = change.route
        route.options.rawValue |= request.options.rawValue
        if isShared {
            guard let share = session.state.shares.assign(filter) else { return .quotaExceeded }
            route.share = share
        }
        let held = HeldSubscription(options: route.options, identifier: route.subscriptionIdentifier)
        let previous: HeldSubscription? = session.state.subscriptions.updateValue(held, forKey: FilterKey(filter))
        let isNew: Bool = previous == nil
        if isNew {
            session.state.filterBytes += filter.count
            session.state.subscriptionStarts.add(filter, after: change.takenCount)
        }
        // A shared subscription gets no retained messages. (MQTT 5, section 4.8.2)
        let wantsRetained = !isShared && request.retainHandling.sends(isNew: isNew)
        let isOwed = wantsRetained && change.isOwed && Self.isOwed(to: filter)
        // Many devices repeat their subscriptions on each connection, and an unchanged subscription need not be stored
        // again. Its existing route delivers any message that is retained after this check.
        if previous != held || isOwed && self.mayHaveRetained(matching: filter) {
            self.storeSubscription(filter, held, of: session, retainedFrom: isOwed ? .start : nil)
        } else if isOwed {
            change.unstoredReplays.insert(change.operations.count)
        }
        if wantsRetained {
            change.retained.append(change.operations.count)
            change.wantsStatus = change.wantsStatus || SystemTopics.isPrefix(of: filter)
        }
        change.operations.append(.subscribe(filter: filter, route))
        session.lifecycle.onRouted()
        if isShared, session.state.isOfflineInGroups {
            change.operations.append(.setOffline(filter: filter, session.subscriberID, true))
        }
        self.events.noteSubscribed(session, request.subscription)
        return ReasonCode(granted: request.maximumQoS)
    }

    private func mayHaveRetained(matching filter: [UInt8]) -> Bool {
        let chunk: RetainedChunk<RetainedCursor> = self.shared.retained.matches(
            filter: filter,
            limit: 1,
            nowMilliseconds: self.nowMilliseconds
        )
        return !chunk.entries.isEmpty || chunk.next != nil
    }

    /// Whether the filter's retained messages must be sent even after a restart. False if the filter matches only this
    /// node's `$SYS` statistics.
    private static func isOwed(to filter: [UInt8]) -> Bool {
        !SystemTopics.isPrefix(of: filter) || ConnectionState.isFound(by: filter)
    }

    /// The reason code for a limit that prevents this subscription; nil if there is none.
    private func refusal(of filter: [UInt8], for session: Session) -> ReasonCode? {
        guard !session.isBridge else { return nil }
        let limit = self.configuration.maximumSubscriptions
        let bytesMax = self.configuration.maximumSubscriptionBytes
        let isMemoryShort = self.limits.refusesClients
        let isFull =
            session.state.subscriptions.count >= limit || session.state.filterBytes + filter.count > bytesMax
        if isFull || isMemoryShort, session.state.subscriptions[FilterKey(filter)] == nil {
            self.note(isFull ? .subscriptions : .memory, self.metadata(of: session))
            return .quotaExceeded
        }
        if session.state.retained.count >= limit {
            self.note(.subscriptions, self.metadata(of: session))
            return .quotaExceeded
        }
        guard self.isWithinLimits(topic: filter) else {
            self.note(.topic, self.metadata(of: session))
            return .topicFilterInvalid
        }
        return nil
    }

    private func metadata(of session: Session) -> Logger.Metadata {
        session.connection?.metadata ?? ["client": "\(session.clientID.text.logged)"]
    }

    /// Ends subscriptions of a session. `apply` must follow, and then `forgetRetained`.
    func unsubscribe(_ session: Session, from requests: [UnsubscriptionRequest]) -> SubscriptionChange {
        let change = self.takeChange()
        for request in requests {
            if let reasonCode = request.reasonCode {
                change.reasons.append(reasonCode)
            } else {
                self.unsubscribe(session, from: request.filter, change)
            }
        }
        self.endUnsubscribing(session)
        return change
    }

    func endUnsubscribing(_ session: Session) {
        guard session.connection?.clientAccess?.suspension.onUnsubscribed(session) == true else { return }
        session.connection?.beginCheckingMessages()
    }

    /// Ends one subscription, for filters that are parsed one at a time. `endUnsubscribing` must follow the last.
    func unsubscribe(_ session: Session, from filter: [UInt8], _ change: SubscriptionChange) {
        let isKnown = session.state.subscriptions.removeValue(forKey: FilterKey(filter)) != nil
        if isKnown {
            session.state.filterBytes -= filter.count
            session.state.subscriptionStarts.remove(filter)
            change.operations.append(.unsubscribe(filter: filter, session.subscriberID))
            self.forgetSubscription(filter, of: session)
            self.events.noteUnsubscribed(session, filter)
        }
        if let share = session.state.shares.number(of: filter), !session.state.queue.holds(share: share) {
            session.state.shares.release(filter)
        }
        change.reasons.append(isKnown ? .success : .noSubscriptionExisted)
    }

    /// Returns an empty change, reusing the spare one if possible. Most packets have a single filter, so allocating the
    /// arrays would be a large part of their cost.
    @inline(__always)
    func takeChange() -> SubscriptionChange { self.spareChange.take() ?? SubscriptionChange() }

    /// Keeps a finished change for reuse.
    func recycle(_ change: SubscriptionChange) {
        guard change.reasons.count <= Self.reservedMax else { return }
        change.clear()
        self.spareChange = change
    }

    // MARK: Afterwards

    /// Begins to send retained messages for new subscriptions. All publishers see the routes by now, so messages
    /// retained from now on are delivered anyway.
    func expectRetained(
        _ change: SubscriptionChange,
        of session: Session,
        except replayed: ReplayedValues = ReplayedValues()
    ) {
        guard change.wantsStatus || change.isOwed || !self.shared.retained.isEmpty else { return }
        for index in change.retained {
            guard case .subscribe(let filter, let route) = change.operations[index] else { continue }
            // The client may have unsubscribed while the SUBACK waited for the peers. [MQTT-3.10.4-2]
            guard session.state.subscriptions[FilterKey(filter)] != nil else { continue }
            session.mayBeReplaying = true
            session.state.retained.append(
                RetainedDelivery(
                    filter: filter,
                    options: route.options,
                    subscriptionIdentifier: route.subscriptionIdentifier,
                    isStored: change.isOwed && Self.isOwed(to: filter) && !change.unstoredReplays.contains(index),
                    replayed: replayed
                )
            )
        }
    }

    /// Stops sending retained messages for the subscriptions that have ended. [MQTT-3.10.4-2]
    func forgetRetained(_ change: SubscriptionChange, of session: Session) {
        guard !session.state.retained.isEmpty else { return }
        for case .unsubscribe(let filter, _) in change.operations { session.state.retained.remove(filter: filter) }
    }

    /// Applies route changes of a session if nothing must be waited for. If it returns false, `apply` must follow.
    @inline(__always)
    func applyAtOnce(_ operations: [RouteOperation], of session: Session) -> Bool {
        session.state.storedNumber == 0 && self.changeRoutesAtOnce(operations)
    }

    private func changeRoutesAtOnce(_ operations: [RouteOperation]) -> Bool {
        guard !operations.isEmpty else { return true }
        // The change must not overtake earlier ones, so that acknowledgements keep their order.
        return self.awaitedRouteChanges == 0 && self.shared.peerCount.load(ordering: .relaxed) == 0
            && self.shared.routes.applyAtOnce(operations)
    }

    /// Applies a session's route changes, and calls `body` on this loop when they are stored and all shards see them.
    /// With `waitsForPeers` it also waits for the peers, so that after SUBACK, messages published at any node are
    /// delivered.
    ///
    /// - Parameter connection: the connection that waits. `body` is not called if it has closed. Nil if the caller is
    ///   not a client.
    func apply(
        _ operations: [RouteOperation],
        of session: Session,
        for connection: Connection?,
        waitsForPeers: Bool = false,
        visibility: RouteVisibility? = nil,
        then body: @escaping () -> Void
    ) {
        // This waits even if nothing changes, because the previous packet may have made the same change.
        let promise = session.state.storedNumber == 0 ? nil : self.awaitStorage(for: connection)
        if self.changeRoutesAtOnce(operations) {
            visibility?.onPublished()
            return self.proceed(after: promise, for: connection, body)
        }
        let isPersistent: Bool = operations.contains {
            if case .subscribe(_, let route) = $0 { route.options.isPersistent && route.options.qos > 0 } else { false }
        }
        self.awaitedRouteChanges += 1
        let waiting = (session: session, connection: connection, promise: promise, body: body)
        let bound = NIOLoopBound(waiting, eventLoop: self.eventLoop)
        let shared = self.shared
        let mailbox = shared.mailboxes[self.index]
        let proceed: @Sendable (Bool) -> Void = { isConfirmed in
            mailbox.post(
                .command { shard in
                    let (session, connection, promise, body) = bound.value
                    shard.awaitedRouteChanges -= 1
                    if isPersistent, !isConfirmed { shard.note(.subscribeTime, shard.metadata(of: session)) }
                    shard.proceed(after: promise, for: connection, body)
                }
            )
        }
        let visibility: RouteVisibility = visibility ?? RouteVisibility()
        shared.routes.apply(
            operations,
            published: {
                visibility.onPublished()
                guard waitsForPeers, shared.peerCount.load(ordering: .relaxed) > 0,
                    let observer = shared.observer.withLock({ $0 })
                else { return proceed(true) }
                observer.whenPeersKnow(isPersistent: isPersistent, proceed)
            }
        )
        if !visibility.isPublished { connection?.stallUntilRoutesArePublished() }
    }

    private func awaitStorage(for connection: Connection?) -> StoragePromise {
        self.journal.skipWriteDelay()
        guard let connection else { return self.journal.awaitStorage() }
        return self.journal.awaitStorage(for: connection)
    }

    /// Calls `body` when everything is stored. A failed write is retried, because SUBACK and UNSUBACK cannot report a
    /// storage failure.
    private func proceed(after promise: StoragePromise?, for connection: Connection?, _ body: @escaping () -> Void) {
        if let connection, !connection.isOpen { return }
        switch promise?.outcome {
        case .open?: promise?.afterwards.append { self.proceed(after: promise, for: connection, body) }
        case .failed?: self.proceed(after: self.awaitStorage(for: connection), for: connection, body)
        case .stored?, nil: body()
        }
    }
}

extension Subscription.RetainHandling {
    /// Whether a subscription gets retained messages. [MQTT-3.3.1-9]
    fileprivate func sends(isNew: Bool) -> Bool { self == .send || (self == .sendIfNew && isNew) }
}
