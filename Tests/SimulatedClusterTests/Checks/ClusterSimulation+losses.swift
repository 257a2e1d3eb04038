import Protocol

/// The loss rule. Each missing delivery needs its own excuse, derived from the injected faults and from what clients
/// have seen. Nothing that a broker reports can excuse a loss.
extension ClusterSimulation {
    /// How long after a node's failure its sessions may have only one copy.
    static let exposureTime: UInt64 = 3 * FaultHistory.second

    /// Checks that each acknowledged message has reached every subscription that is owed it.
    func checkLosses() {
        for subscription in self.ledger.subscriptions where subscription.group == nil {
            let received = self.ledger.received(by: subscription.client)
            var deletions = self.ledger.clients[subscription.client].deletions
            // Going backwards pairs a topic's last deletion with its last receipt, so that no receipt is counted twice.
            for number in self.ledger.unchecked.reversed() {
                guard self.ledger.isOwed(number, to: subscription) else { continue }
                let message = self.ledger.messages[number]
                let column = message.payload.isEmpty ? \Tally.deletions : \Tally.deliveries
                self.tally[keyPath: column].checked += 1
                if message.payload.isEmpty, deletions[message.topic]?.last ?? 0 >= message.sentAt {
                    deletions[message.topic]?.removeLast()
                    continue
                }
                guard !received.contains(number) else { continue }
                guard self.isExcused(number, subscription) else {
                    return self.reportViolation(
                        "\(self.clients[subscription.client].name) never gets \(self.ledger.description(number)), "
                            + "subscribed to \(subscription.filter) since \((subscription.acknowledgedAt ?? 0) / 1_000_000)"
                    )
                }
                self.tally[keyPath: column].excused += 1
                if self.ledger.droppable.contains(number) { self.ledger.dropped.insert(number) }
            }
        }
    }

    /// Checks that the nodes count every message that a full queue has dropped, and report no loss that has not
    /// happened.
    func checkLossCounts() {
        let counts = self.nodes.map(\.lossCounts)
        let (inQueues, onLinks) = (counts.reduce(0) { $0 + $1.inQueues }, counts.reduce(0) { $0 + $1.onLinks })
        // During a fault, each of a session's two copies can drop a message, which the other may still deliver.
        guard (self.ledger.dropped.count...2 * self.ledger.droppable.count).contains(inQueues) else {
            return self.reportViolation(
                "full queues dropped \(self.ledger.dropped.count) messages, but \(inQueues) are counted"
            )
        }
        // Losses on links are checked only if all nodes have disks, because a node without a disk cannot know which
        // messages a dead peer had delivered.
        let missing = [\Tally.deliveries, \.deletions, \.jobs, \.wills].reduce(0) {
            $0 + self.tally[keyPath: $1].excused
        }
        guard self.isDurable, onLinks > missing - self.ledger.dropped.count else { return }
        self.reportViolation(
            "\(onLinks) messages are counted as lost on links, but only \(missing) deliveries are missing"
        )
    }

    /// Whether a message may be lost, as `docs/guides/delivery-guarantees.md` says.
    func isExcused(_ number: Int, _ subscription: ClusterLedger.Subscription) -> Bool {
        guard self.profile != .links else { return false }
        if self.ledger.droppable.contains(number) { return true }
        let message = self.ledger.messages[number]
        guard self.clients[subscription.client].isPersistent else {
            return self.mayMissCleanSession(message, subscription)
        }
        guard !self.ledger.isScripted, !self.ledger.hasSecondDeath else { return false }
        return self.mayBeLostWithSession(number, subscription) || self.mayBeLostWithBacklog(message, subscription)
    }

    // MARK: Persistent sessions

    /// Whether the message may be missing because the only copy of the session was lost with a node that has no disk.
    /// One of these conditions must also hold:
    /// - The lost session held the message.
    /// - The subscription has received no later message.
    /// - Later messages came through an older session that the publisher's node did not know.
    private func mayBeLostWithSession(_ number: Int, _ subscription: ClusterLedger.Subscription) -> Bool {
        let sentAt = self.ledger.messages[number].sentAt
        return self.faults.exits.contains { exit in
            guard self.nodes[exit.node].disk == nil, let lostAt = self.lossTime(of: exit),
                lostAt >= subscription.requestedAt, self.mayHaveHeld(subscription, exit)
            else { return false }
            return lostAt >= sentAt || self.hasUnknownSession(before: subscription, for: self.ledger.messages[number])
                || !self.ledger.received(by: subscription.client).contains {
                    $0 > number && subscription.matches(self.ledger.messages[$0].topic)
                }
        }
    }

    /// Whether the client later resumed an older session that the publisher's node cannot have known. That is so if the
    /// session's node was unreachable from the publisher's node the whole time from the start of the publisher's node,
    /// or of the session, until the message was published.
    private func hasUnknownSession(
        before subscription: ClusterLedger.Subscription,
        for message: ClusterLedger.Message
    )
        -> Bool
    {
        let visits = self.ledger.clients[subscription.client].visits.filter(\.isConnected)
        return visits.contains { older in
            guard older.time < subscription.requestedAt,
                visits.contains(where: { $0.epoch == older.epoch && $0.connectedAt ?? 0 > subscription.requestedAt }),
                let startedAt = self.faults.starts[message.epoch]?.time
            else { return false }
            return self.faults.separated(from: message.sentAt, to: message.sentAt).contains {
                $0.observer == message.node && $0.target == older.node
                    && $0.start <= max(startedAt + Self.discoveryTime, older.time)
            }
        }
    }

    /// When the last copy of a process's sessions may have ended; nil if a replica has survived.
    func lossTime(of exit: FaultHistory.Exit) -> UInt64? {
        let next = self.faults.exits.last { $0.time > exit.time && $0.time < exit.time + Self.exposureTime }
        return next?.time ?? (exit.wasReplicated && self.ledger.areDeathsCertain ? nil : exit.time)
    }

    private func mayHaveHeld(_ subscription: ClusterLedger.Subscription, _ exit: FaultHistory.Exit) -> Bool {
        // After a failover, the session can be on a node that its client has never used.
        if self.hasReplicas, self.faults.exits.contains(where: { $0.time < exit.time }) { return true }
        let client = self.ledger.clients[subscription.client]
        guard client.visits.contains(where: { $0.epoch == exit.epoch }) else { return false }
        // A session that could not migrate stays behind.
        return self.ledger.holders(of: subscription.client, since: exit.time).contains(exit.node)
            || self.faults.separated(from: 0, to: exit.time).contains { $0.target == exit.node }
    }

    /// Whether a node without a disk may have acknowledged the message while the session was unreachable, and then
    /// exited.
    private func mayBeLostWithBacklog(
        _ message: ClusterLedger.Message,
        _ subscription: ClusterLedger.Subscription
    ) -> Bool {
        let acknowledgedAt = message.acknowledgedAt ?? 0
        let visits = self.ledger.clients[subscription.client].visits
        let holders = Set(visits.map(\.node))
        return self.sources(of: message).contains { source in
            guard self.nodes[source.node].disk == nil, self.ledger.deaths[source.epoch] != nil else { return false }
            return acknowledgedAt >= message.sentAt + 4_500_000_000
                || self.membership.farewells.contains { $0.observer == source.node && holders.contains($0.target) }
                || visits.contains { self.ledger.deaths[$0.epoch, default: .max] < acknowledgedAt }
        }
    }

    // MARK: Other sessions

    /// Whether a session that ends with its connection may miss the message. Such a session gets no message that is in
    /// transit when a node fails, or that is published on a node that has declared the session's node dead.
    private func mayMissCleanSession(
        _ message: ClusterLedger.Message,
        _ subscription: ClusterLedger.Subscription
    ) -> Bool {
        let end = (message.acknowledgedAt ?? message.sentAt) + Self.exposureTime
        guard self.hasFault(since: message.sentAt - Self.discoveryTime),
            !self.ledger.windows.overlapping(from: message.sentAt, to: end).isEmpty
        else { return false }
        let since = subscription.acknowledgedAt ?? 0
        if self.ledger.deaths[message.epoch] != nil { return true }
        if self.ledger.mayHaveEnded(subscription.client, isPersistent: false, since: since) { return true }
        let holders = Set(self.ledger.clients[subscription.client].visits.map(\.node))
        let sources = Set(self.sources(of: message).map(\.node))
        return self.membership.farewells.contains {
            (sources.contains($0.observer) && holders.contains($0.target))
                || (sources.contains($0.target) && holders.contains($0.observer))
        }
    }

    /// The connections on which a message was sent.
    func sources(of message: ClusterLedger.Message) -> [ClusterLedger.Visit] {
        let visits = self.ledger.clients[message.publisher].visits[message.visit...]
        return visits.filter { $0.time <= (message.isResent ? message.acknowledgedAt ?? 0 : message.sentAt) }
    }
}
