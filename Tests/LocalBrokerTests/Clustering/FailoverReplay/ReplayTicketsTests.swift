import Testing

@testable import LocalBroker

@Suite("Tickets for a failover replay")
struct ReplayTicketsTests {
    private let failed = ReplaySubscriber.Process(name: "a", epoch: 1)
    private var tickets = ReplayTickets()

    private func subscriber(_ identity: UInt64, aliases: [UInt64] = []) -> ReplaySubscriber {
        ReplaySubscriber(key: .init(process: self.failed, connection: identity), identity: identity, aliases: aliases)
    }

    private mutating func take(_ identity: UInt64, aliases: [UInt64] = [], earliest: UInt64 = 0) -> UInt64? {
        let client = self.subscriber(identity, aliases: aliases)
        return self.tickets.take(for: client, failures: [self.failed: 5_000], earliest: earliest, now: 9_000)?.ticket
            .since
    }

    @Test("a subscriber gets a failover replay only after its node has failed, and only once")
    mutating func once() {
        self.tickets.add(self.subscriber(1))
        #expect(self.tickets.candidates(for: [self.subscriber(1)], failures: [:], earliest: 0, now: 9_000).isEmpty)
        let starts = [self.take(2), self.take(1), self.take(1)]
        #expect(starts == [nil, 4_900, nil])
    }

    @Test("each interrupted connection allows one failover replay under a new client ID, and one under the original ID")
    mutating func aliases() {
        for identity: UInt64 in [1, 2] { self.tickets.add(self.subscriber(identity, aliases: [70])) }
        let late = self.take(3, aliases: [70], earliest: 6_000)
        #expect(late == nil)
        let starts = [3, 4, 5, 1].map { self.take($0, aliases: [70]) }
        #expect(starts == [4_900, 4_900, nil, 4_900])
    }

    @Test("a failover replay requires the original client ID five seconds after a look-alike client has reconnected")
    mutating func leftovers() {
        for identity: UInt64 in [1, 2] { self.tickets.add(self.subscriber(identity, aliases: [70])) }
        let starts = [(3, 9_000), (4, 14_000), (2, 14_000)].map { (identity: UInt64, now: UInt64) in
            let client = self.subscriber(identity, aliases: [70])
            return self.tickets.take(for: client, failures: [self.failed: 5_000], earliest: 0, now: now)?.ticket.since
        }
        #expect(starts == [4_900, nil, 4_900])
    }

    @Test(
        "a failover replay requires the original client ID once a look-alike client has been connected for five seconds",
        arguments: [("b", 4_000, nil), ("b", 4_001, 4_900), ("a", 1_000, 4_900)] as [(String, UInt64, UInt64?)]
    )
    mutating func survivor(node: String, time: UInt64, start: UInt64?) {
        self.tickets.add(self.subscriber(1, aliases: [70]))
        let key = ReplaySubscriber.Key(process: .init(name: node, epoch: 1), connection: 8)
        let similar = ReplaySubscriber(key: key, identity: 8, aliases: [70], subscribedAt: time + 500)
        self.tickets.addReported(similar, shift: -500, now: 8_000)
        let starts = [3, 1].map { self.take($0, aliases: [70]) }
        #expect(starts == [start, 4_900])
    }

    @Test(
        "a look-alike connection that outlasts a switchover on the same node ends the failover replay after five seconds",
        arguments: [(9_999, 3_000), (10_000, nil)] as [(UInt64, UInt64?)]
    )
    mutating func survivorOfSwitchover(now: UInt64, start: UInt64?) {
        for identity: UInt64 in [1, 2] {
            self.tickets.addReported(self.subscriber(identity, aliases: [70]), shift: 0, now: 1_000)
        }
        var stopped = self.subscriber(1, aliases: [70])
        stopped.ticket = ReplayTicket(time: 5_000, since: 3_000)
        self.tickets.addReported(stopped, shift: 0, now: 5_000)
        let taken = self.tickets.take(for: self.subscriber(3, aliases: [70]), failures: [:], earliest: 0, now: now)
        #expect(taken?.ticket.since == start)
    }

    @Test("a client that has returned under its own ID does not prevent the failover replay of a look-alike client")
    mutating func returnedOwner() {
        for identity: UInt64 in [1, 2] { self.tickets.add(self.subscriber(identity, aliases: [70])) }
        let key = ReplaySubscriber.Key(process: .init(name: "b", epoch: 1), connection: 8)
        self.tickets.onSubscribed(ReplaySubscriber(key: key, identity: 1, aliases: [70]), at: 1_000)
        let start = self.take(3, aliases: [70])
        #expect(start == 4_900)
    }

    @Test("a client whose request has waited for over five seconds still gets its failover replay")
    mutating func delayedRequest() {
        self.tickets.add(self.subscriber(1, aliases: [70]))
        let key = ReplaySubscriber.Key(process: .init(name: "b", epoch: 1), connection: 8)
        let client = ReplaySubscriber(key: key, identity: 8, aliases: [70], subscribedAt: 6_000)
        self.tickets.onSubscribed(client, at: 6_000)
        let taken = self.tickets.take(for: client, failures: [self.failed: 5_000], earliest: 0, now: 20_000)
        #expect(taken?.ticket.since == 4_900)
    }

    @Test("a list of subscribers for failover replay is ignored if a later list has overtaken it")
    mutating func overtakenList() {
        let isFirstAccepted = self.tickets.beginUpdate(from: self.failed, sentAt: 2_000, isFirst: true, now: 3_000)
        self.tickets.addReported(self.subscriber(1), shift: 0, now: 3_000)
        let accepted = [(1_000, true), (1_000, false), (2_000, false)].map { (time: UInt64, isFirst: Bool) in
            self.tickets.beginUpdate(from: self.failed, sentAt: time, isFirst: isFirst, now: 3_000)
        }
        let start = self.take(1)
        #expect(isFirstAccepted && accepted == [false, false, true])
        #expect(start == 4_900)
    }

    /// Ends a look-alike client's connection that began before the failure, without leaving a ticket.
    private mutating func closeSimilar(at process: ReplaySubscriber.Process, now: UInt64) {
        let similar = ReplaySubscriber(key: .init(process: process, connection: 8), identity: 8, aliases: [70])
        self.tickets.onEnded(similar, subscribedAt: 1_000, now: now)
    }

    @Test(
        "a failover replay requires the original client ID once a look-alike client on another node has disconnected",
        arguments: [("b", 6_000, nil), ("b", 4_000, 4_900), ("a", 6_000, 4_900)] as [(String, UInt64, UInt64?)]
    )
    mutating func disconnected(node: String, time: UInt64, start: UInt64?) {
        self.tickets.add(self.subscriber(1, aliases: [70]))
        self.closeSimilar(at: .init(name: node, epoch: 1), now: time)
        let starts = [3, 1].map { self.take($0, aliases: [70]) }
        #expect(starts == [start, 4_900])
    }

    @Test("a restarted node gives no failover replay to a look-alike client that disconnected after the failure")
    mutating func disconnectedBeforeRestart() {
        let survivor = ReplaySubscriber.Process(name: "b", epoch: 1)
        self.tickets.add(self.subscriber(1, aliases: [70]))
        self.closeSimilar(at: survivor, now: 6_000)
        let peers: Set<ReplaySubscriber.Process> = [.init(name: "a", epoch: 2)]
        let reported = self.tickets.toReport(by: survivor, peers: peers, contacts: [self.failed: 5_000], earliest: 0)
        self.tickets = ReplayTickets()
        for subscriber in reported { self.tickets.addReported(subscriber, shift: 0, now: 8_000) }
        let starts = [3, 1].map { self.take($0, aliases: [70]) }
        #expect(starts == [nil, 4_900])
    }

    @Test("a ticket that arrives late gives no failover replay to a look-alike client that disconnected meanwhile")
    mutating func disconnectedDuringPartition() {
        self.closeSimilar(at: .init(name: "b", epoch: 1), now: 6_000)
        var stopped = self.subscriber(1, aliases: [70])
        stopped.ticket = ReplayTicket(time: 5_000, since: 3_000)
        self.tickets.addReported(stopped, shift: 0, now: 8_000)
        let starts = [3, 1].map { self.take($0, aliases: [70]) }
        #expect(starts == [nil, 3_000])
    }

    @Test("if a failed node was behind with deliveries, its clients' failover replay starts at its last confirmation")
    mutating func confirmations() {
        let starts = [nil, 49_950, 47_000, 1_000].map { (time: UInt64?) in
            self.tickets.confirmations[self.failed] = time
            return self.tickets.confirmed([self.failed: 50_000]).values.map(ReplayTicket.start)
        }
        #expect(starts == [[49_900], [49_900], [47_000], [39_900]])
    }

    @Test(
        "a failover replay starts at a node's first subscription, unless the node has confirmed later messages",
        arguments: [(nil, 47_000), (1_000, 47_000), (48_000, 48_000)] as [(UInt64?, UInt64)]
    )
    mutating func firstSubscription(confirmed: UInt64?, start: UInt64) {
        self.tickets.confirmations[self.failed] = confirmed
        for (identity, time): (UInt64, UInt64) in [(1, 46_000), (2, 48_500)] {
            var subscriber = self.subscriber(identity)
            subscriber.subscribedAt = time
            self.tickets.addReported(subscriber, shift: 1_000, now: 49_600)
        }
        #expect(self.tickets.confirmed([self.failed: 50_000]).values.map(ReplayTicket.start) == [start])
    }

    @Test("indistinguishable clients with new IDs start their failover replay at the furthest position of any of them")
    mutating func furthest() {
        for (identity, sequence): (UInt64, UInt64) in [(1, 30), (2, 10)] {
            var stopped = self.subscriber(identity, aliases: [70])
            stopped.ticket = ReplayTicket(time: 5_000 + identity, since: 3_000, delivered: [9: sequence])
            self.tickets.add(stopped)
        }
        let positions = [3, 4, 2].map { (identity: UInt64) in
            let client = self.subscriber(identity, aliases: [70])
            return self.tickets.take(for: client, failures: [:], earliest: 0, now: 9_000)?.ticket.delivered[9]
        }
        #expect(positions == [30, 30, 10])
    }

    @Test(
        "a failover replay ticket from a peer is converted to the local clock, and expires after its lifetime"
    )
    mutating func clocks() {
        var stopped = self.subscriber(1)
        stopped.ticket = ReplayTicket(time: 100_000, since: 98_000)
        self.tickets.add(stopped, shift: -95_000)
        let start = self.take(1)
        #expect(start == 3_000)
        self.tickets.expire(now: 5_001 + UInt64(ReplayTickets.lifetimeMilliseconds))
        #expect(!self.tickets.hasCandidates(for: stopped))
    }
}
