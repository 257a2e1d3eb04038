import NIOCore
import Protocol

@testable import LocalBroker

/// Scripts in which no node fails, but a link or subscriber is slow.
extension ClusterSimulation {
    func subscribeOnLossyLink(_ roles: Roles) {
        let publisher = self.join(roles.third, isPersistent: false)
        for (topic, isReset) in [("t/0", false), ("t/1", true)] {
            let subscriber = self.join(roles.primary)
            self.ledger.owedByAllNodes.insert(subscriber.index)
            self.network.partition(roles.primary.site, roles.third.site)
            for link in self.network.live
            where isReset && link.initiator == roles.primary.site && link.acceptor == roles.third.site {
                link.reset(initiator: true, acceptor: true)
            }
            self.plan(in: 600...600) { [unowned self] in self.network.healAll() }
            self.wishes[subscriber.index] = [(topic, .exactlyOnce)]
            self.subscribe(subscriber)
            self.wait("SUBACK arrives") { self.ledger.subscriptions.last?.acknowledgedAt != nil }
            self.send(3, on: topic, by: publisher)
            self.wait("the messages arrive") { self.ledger.received(by: subscriber.index).count == 3 }
        }
    }

    static let smallQueueLimit = 16

    func outpaceSubscriber(_ roles: Roles) {
        self.ledger.reportsAllAnomalies = true
        let slow = self.join(roles.primary, subscribing: ["w/#"])
        slow.pubAckDelayMilliseconds = 150
        let other = self.join(roles.primary, subscribing: ["t/0"])
        let publisher = self.join(roles.third, isPersistent: false)
        let bystander = self.join(roles.third, isPersistent: false)
        func burst(_ count: Int, on topic: String, by client: VirtualClient) {
            for _ in 0..<count { self.publish(client, topic: topic, qos: .atLeastOnce, retain: false) }
            self.wait("the burst is acknowledged") { !client.hasUnacknowledged }
        }
        // The first burst is in flight before the publisher's node can know that the subscriber is slow.
        burst(3 * Self.smallQueueLimit, on: "w/a/x", by: publisher)
        burst(3, on: "t/0", by: bystander)
        self.wait("other topics flow", milliseconds: 1_000) { self.ledger.received(by: other.index).count == 3 }
        let start = self.time.now
        burst(3 * Self.smallQueueLimit, on: "w/b/x", by: publisher)
        if self.time.now - start < Int64(2 * Self.smallQueueLimit) * StallBackoff.stallTime.nanoseconds {
            self.reportViolation("the publisher was not slowed down")
        }
        self.wait("all messages arrive", milliseconds: 60_000) {
            self.ledger.received(by: slow.index).count == 6 * Self.smallQueueLimit
        }
    }
}
