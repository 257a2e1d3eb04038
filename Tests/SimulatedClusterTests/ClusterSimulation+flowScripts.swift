import Protocol

/// Scripts in which no node fails, but a link or subscriber is slow.
extension ClusterSimulation {
    func subscribeOnLossyLink(_ roles: Roles) {
        let publisher = self.join(roles.third, isKept: false)
        for (topic, isReset) in [("t/0", false), ("t/1", true)] {
            let subscriber = self.join(roles.owner)
            self.ledger.owedByAllNodes.insert(subscriber.index)
            self.network.cut(roles.owner.site, roles.third.site)
            for link in self.network.live
            where isReset && link.opener == roles.owner.site && link.called == roles.third.site {
                link.reset(opener: true, called: true)
            }
            self.plan(in: 600...600) { [unowned self] in self.network.healAll() }
            self.wishes[subscriber.index] = [(topic, .exactlyOnce)]
            self.subscribe(subscriber)
            self.wait("SUBACK arrives") { self.ledger.subscriptions.last?.acknowledgedAt != nil }
            self.send(3, on: topic, by: publisher)
            self.wait("the messages arrive") { self.ledger.received(by: subscriber.index).count == 3 }
        }
    }
}
