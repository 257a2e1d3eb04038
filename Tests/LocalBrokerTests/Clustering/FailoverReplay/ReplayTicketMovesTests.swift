import TestSupport
import Testing

@testable import LocalBroker

/// Three nodes with their tickets, and clients that share a user, a host and a filter. A message is published at every
/// step, and is identified by its time. Each node has all messages since it started, which is the worst case for
/// duplicates.
private struct MovingSite {
    typealias Process = ReplaySubscriber.Process

    struct Node {
        var process: Process
        var tickets: ReplayTickets = ReplayTickets()
        var failures: ReplayTickets.Failures = [:]
    }

    struct Client {
        /// Nil for a client that gets a new ID with each connection.
        var identity: UInt64?
        var connection: (subscriber: ReplaySubscriber, node: Int, subscribedAt: UInt64)?
        var lastReceived: UInt64 = 0
    }

    private static let stream: UInt64 = 1

    private let hasHalfOpenConnections: Bool
    private var random: SplitMix64
    private var nodes: [Node] = ["a", "b", "c"].map { Node(process: Process(name: $0, epoch: 1)) }
    private var clients: [Client] = [nil, nil, nil, nil, 1, 2].map { Client(identity: $0) }
    /// The connections that their clients have abandoned. They stay open until their node restarts.
    private var halfOpen: [ReplaySubscriber] = []
    private var holder: Int = 0
    /// The node that has lost its network. It gets no clients until it is back.
    private var isolated: Int?
    private var now: UInt64 = 100_000
    private(set) var replayCount: Int = 0
    private(set) var duplicates: [String] = []

    init(seed: UInt64, hasHalfOpenConnections: Bool = false) {
        self.hasHalfOpenConnections = hasHalfOpenConnections
        self.random = SplitMix64(seed: seed)
    }

    mutating func step() {
        self.now += UInt64.random(in: 200...3_000, using: &self.random)
        for index in self.clients.indices where self.clients[index].connection != nil {
            self.clients[index].lastReceived = self.now
        }
        self.now += 200
        self.confirmDeliveries()
        for node in self.nodes.indices where self.nodes[node].tickets.retireLeftovers(now: self.now) {
            self.report(from: node) { _ in }
        }
        let client = Int.random(in: self.clients.indices, using: &self.random)
        switch Int.random(in: 0..<20, using: &self.random) {
        case 0, 1: self.switchOver()
        case 2: if self.isolated == nil { self.restart(Int.random(in: self.nodes.indices, using: &self.random)) }
        case 3: if let node = self.isolated.take() { self.link(node) } else { self.isolateHolder() }
        case 4 where self.hasHalfOpenConnections: self.abandonConnection(of: client)
        case 4, 5, 6: self.end(client, ticket: nil)
        default: if self.clients[client].connection == nil { self.connect(client) }
        }
    }

    /// Does the work of `ReplayConfirmer`, which has run since the last message.
    private mutating func confirmDeliveries() {
        for node in self.nodes.indices {
            for process in self.peers(of: node).map({ self.nodes[$0].process }) {
                self.nodes[node].tickets.confirmations[process] = self.now
            }
        }
    }

    /// The client gives up on its connection, and its node does not notice. A younger connection is kept, because the
    /// client's next one could not be told from the return of a similar client.
    private mutating func abandonConnection(of client: Int) {
        guard self.clients[client].identity == nil, let connection = self.clients[client].connection,
            self.now >= connection.subscribedAt.shifted(by: ReplayTickets.returnMilliseconds)
        else { return }
        self.halfOpen.append(connection.subscriber)
        self.clients[client].connection = nil
    }

    private func peers(of node: Int) -> [Int] {
        self.nodes.indices.filter { $0 != node && $0 != self.isolated && node != self.isolated }
    }

    private mutating func moveAddress() {
        let others = self.nodes.indices.filter { $0 != self.holder && $0 != self.isolated }
        self.holder = others.randomElement(using: &self.random) ?? self.holder
    }

    private mutating func switchOver() {
        let ticket = ReplayTicket(time: self.now, since: self.now - 2_000, delivered: [Self.stream: self.now - 200])
        for client in self.clients.indices { self.end(client, ticket: ticket) }
        self.moveAddress()
    }

    /// The holder notices late that it has lost the address, and its own tickets overlap by two seconds.
    private mutating func isolateHolder() {
        self.fail(self.holder)
        self.isolated = self.holder
        self.now += 2_000
        let ticket = ReplayTicket(time: self.now, since: self.now - 2_000)
        for client in self.clients.indices { self.end(client, ticket: ticket) }
        self.moveAddress()
    }

    private mutating func fail(_ node: Int) {
        let process = self.nodes[node].process
        for peer in self.peers(of: node) { self.nodes[peer].failures[process] = self.now }
    }

    private mutating func restart(_ node: Int) {
        self.fail(node)
        if node == self.holder {
            for client in self.clients.indices { self.clients[client].connection = nil }
            if Bool.random(using: &self.random) { self.moveAddress() }
        }
        self.nodes[node] = Node(process: Process(name: self.nodes[node].process.name, epoch: self.now))
        self.link(node)
    }

    /// Sends the whole lists in both directions, as `ReplayService` does on a new link.
    private mutating func link(_ node: Int) {
        for (from, to) in self.peers(of: node).flatMap({ [(node, $0), ($0, node)] }) {
            let (sender, now) = (self.nodes[from], self.now)
            let open = (self.clients.compactMap(\.connection?.subscriber) + self.halfOpen).filter {
                $0.key.process == sender.process
            }
            self.nodes[to].failures[sender.process] = nil
            self.nodes[to].tickets.note(sender.tickets.allUses, now: now)
            self.nodes[to].tickets.removeOpen { $0 == sender.process }
            let interrupted = sender.tickets.toReport(
                by: sender.process,
                peers: Set(self.peers(of: from).map { self.nodes[$0].process }),
                contacts: sender.failures,
                earliest: now - 60_000
            )
            for subscriber in open + interrupted { self.nodes[to].tickets.addReported(subscriber, shift: 0, now: now) }
            self.report(from: to) { _ in }
        }
    }

    private mutating func report(from node: Int, _ change: (inout ReplayTickets) -> Void) {
        let (uses, now) = (self.nodes[node].tickets.takeUnreportedUses(), self.now)
        for peer in self.peers(of: node) {
            self.nodes[peer].tickets.note(uses, now: now)
            change(&self.nodes[peer].tickets)
        }
    }

    private mutating func end(_ client: Int, ticket: ReplayTicket?) {
        guard let connection = self.clients[client].connection.take() else { return }
        var subscriber = connection.subscriber
        subscriber.ticket = ticket
        let now = self.now
        self.nodes[connection.node].tickets.onEnded(subscriber, subscribedAt: connection.subscribedAt, now: now)
        self.report(from: connection.node) {
            if ticket == nil {
                $0.onClosed(subscriber.key, now: now)
            } else {
                $0.addReported(subscriber, shift: 0, now: now)
            }
        }
    }

    private mutating func connect(_ client: Int) {
        let (node, now, earliest) = (self.holder, self.now, self.now - 60_000)
        let key = ReplaySubscriber.Key(process: self.nodes[node].process, connection: now)
        let identity = self.clients[client].identity ?? now
        let subscriber = ReplaySubscriber(key: key, identity: identity, aliases: [70], subscribedAt: now)
        self.nodes[node].tickets.onSubscribed(subscriber, at: now)
        for peer in self.peers(of: node).map({ self.nodes[$0] }) {
            let found = peer.tickets.candidates(
                for: [subscriber],
                failures: peer.failures,
                earliest: earliest,
                now: now
            )
            for candidate in found { self.nodes[node].tickets.addReported(candidate, shift: 0, now: now) }
        }
        let failures = self.nodes[node].failures
        let taken = self.nodes[node].tickets.take(for: subscriber, failures: failures, earliest: earliest, now: now)
        if let ticket = taken?.ticket, ticket.time >= earliest {
            self.replayCount += 1
            let oldest = self.nodes.map(\.process.epoch).min() ?? 0
            let start = max(oldest, ticket.since, (ticket.delivered[Self.stream] ?? 0) + 1)
            let last = self.clients[client].lastReceived
            if start <= last { self.duplicates.append("at \(now), client \(client) gets \(start)...\(last) again") }
        }
        self.clients[client].connection = (subscriber, node, now)
        self.clients[client].lastReceived = now
        self.report(from: node) { $0.addReported(subscriber, shift: 0, now: now) }
    }
}

@Suite("Tickets for a failover replay while the virtual address moves")
struct ReplayTicketMovesTests {
    /// No message is published within the documented overlap before an interruption, so any duplicate is a fault.
    /// With seed 1374, a client returns to a restarted node while the only node that has its ticket is unreachable.
    @Test(
        "failover replay sends no duplicates to look-alike clients during random switchovers, partitions and restarts",
        arguments: Array(UInt64(1)...20) + [1_374]
    )
    func moves(seed: UInt64) {
        var site = MovingSite(seed: seed)
        for _ in 0..<500 { site.step() }
        #expect(site.duplicates == [])
        #expect(site.replayCount > 50)
    }

    /// With the higher seeds, a node fails that has only a half-open connection, and then a client of another node
    /// abandons its connection.
    @Test(
        "failover replay sends no duplicates to a client that reconnects after a half-open connection",
        arguments: Array(UInt64(1)...10) + [701, 877, 908, 927, 1_098, 2_144]
    )
    func halfOpenConnections(seed: UInt64) {
        var site = MovingSite(seed: seed, hasHalfOpenConnections: true)
        for _ in 0..<500 { site.step() }
        #expect(site.duplicates == [])
        #expect(site.replayCount > 50)
    }
}
