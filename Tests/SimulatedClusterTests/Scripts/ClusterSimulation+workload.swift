import Protocol

/// Traffic that only some seeds have, because it makes a run several times as long.
extension ClusterSimulation {
    var hasExtraWork: Bool {
        self.seed % 8 == 3 && self.pair == nil && self.secondDeathAfter == nil && !self.migratesAtDeath
    }

    /// Switches clients to MQTT 3.1.1, except those that need MQTT 5 for a will delay or to publish expiring messages.
    func downgradeSubscribers() {
        for client in self.clients where self.publishing[client.index].isEmpty && client.willDelaySeconds ?? 0 == 0 {
            client.version = .v311
        }
    }

    func planExtraWork() {
        guard self.hasExtraWork else { return }
        let client = self.addClient(isPersistent: true)
        self.connect(client, to: self.pick(self.connectable), closingFirst: true)
        self.keepRoaming(client, until: .max)
        self.toggleSubscription(of: client, from: nil)
        self.plan(in: 0...3_000) { [unowned self] in self.publishBurst() }
    }

    /// Publishes a burst that is long and dense enough to start the commit window on a fast disk.
    private func publishBurst() {
        guard let publisher = self.clients.first(where: { !self.publishing[$0.index].isEmpty }),
            let (topic, _) = self.publishing[publisher.index].first(where: { $0.qos == .atLeastOnce })
        else { return }
        for milliseconds in stride(from: 0.0, to: 400, by: 2) {
            self.time.plan(inMilliseconds: milliseconds) { [unowned self] in
                if self.isBusy {
                    self.publish(publisher, topic: topic, qos: .atLeastOnce, retain: topic.hasPrefix("r/"))
                }
            }
        }
    }

    /// Subscribes and unsubscribes at random. This client's deliveries are not required, but the route changes must not
    /// affect other sessions with the same filters.
    private func toggleSubscription(of client: VirtualClient, from filter: String?) {
        self.plan(in: 20...1_000) { [unowned self] in
            guard self.isBusy else { return }
            guard client.isOnline else { return self.toggleSubscription(of: client, from: filter) }
            if let filter {
                client.unsubscribe(from: filter)
                return self.toggleSubscription(of: client, from: nil)
            }
            let next = self.pick(["t/0", "t/1", "w/#"])
            self.ledger.subscriptions.append(
                .init(
                    client: client.index,
                    filter: next,
                    qos: .exactlyOnce,
                    generation: self.ledger.clients[client.index].generation,
                    requestedAt: self.time.now,
                    isUnsubscribed: true
                )
            )
            client.subscribe([(next, .exactlyOnce)], numbers: [self.ledger.subscriptions.count - 1])
            self.toggleSubscription(of: client, from: next)
        }
    }
}
