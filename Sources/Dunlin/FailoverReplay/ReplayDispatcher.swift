import Cluster
import DunlinControl
import LocalBroker
import NIOCore

/// Finds where each returning client's replay begins (its `ReplayTicket`), and gathers the messages to replay from all
/// nodes. One task owns the dispatcher.
struct ReplayDispatcher: Sendable {
    private typealias Process = ReplaySubscriber.Process
    private typealias Uses = [ReplayTickets.Key: ReplayTickets.Use]

    /// How long SUBACK waits for a peer's messages.
    private static let fetchTimeout: TimeAmount = .seconds(5)

    private let replay: FailoverReplay
    private let cluster: ClusterService
    private let node: StatusCollector
    private let finder: ReplayTicketFinder
    /// The granted tickets, kept for each connection's further subscriptions.
    private var granted: [ReplayTickets.Key: (ticket: ReplayTicket, time: UInt64)] = [:]
    private var mirrors: [Process: ReplayMirror] = [:]
    private var nextSweep: UInt64 = 0

    init(_ replay: FailoverReplay, cluster: ClusterService, node: StatusCollector) {
        (self.replay, self.cluster, self.node) = (replay, cluster, node)
        self.finder = ReplayTicketFinder(replay: replay, cluster: cluster, node: node)
    }

    private var now: UInt64 { self.node.broker.nowMilliseconds }

    mutating func serve(_ requests: [FailoverReplay.Request]) async {
        let uses = await self.takeTickets(for: requests.map(\.subscriber).filter { self.granted[$0.key] == nil })
        let grants = requests.map { self.granted[$0.subscriber.key] }
        let tickets = grants.compactMap(\.self).filter(self.isInTime).map(\.ticket)
        let isComplete = await self.updateMirrors(for: tickets, uses: uses)
        let own = tickets.isEmpty ? ReplayBuffer() : await self.replay.messages(of: self.node.broker)
        for (request, grant) in zip(requests, grants) {
            let result = grant.map { grant in
                guard self.isInTime(grant) else {
                    return FailoverReplay.Grant(grant.ticket, sources: [], isComplete: false)
                }
                let sources =
                    self.mirrors.values.compactMap { $0.source(for: grant.ticket) } + [
                        .init(own, shift: 0, since: grant.ticket.since)
                    ]
                return FailoverReplay.Grant(grant.ticket, sources: sources, isComplete: isComplete)
            }
            request.reply(result)
        }
    }

    /// Frees expired grants and tickets, and the mirrors once no grant remains.
    mutating func sweep() async {
        let now = self.now
        guard now >= self.nextSweep else { return }
        self.nextSweep = now.shifted(by: FailoverReplay.subscribeMilliseconds)
        self.granted = self.granted.filter { now.lead(over: $0.value.time) < 2 * FailoverReplay.subscribeMilliseconds }
        if self.granted.isEmpty { self.mirrors = [:] }
        await self.finder.removeExpiredTickets()
    }

    private func isInTime(_ grant: (ticket: ReplayTicket, time: UInt64)) -> Bool {
        grant.time.lead(over: grant.ticket.time) <= self.replay.milliseconds
    }

    private mutating func takeTickets(for clients: [ReplaySubscriber]) async -> Uses {
        let taken = await self.finder.takeTickets(for: clients)
        for (key, ticket) in taken.tickets { self.granted[key] = (ticket, self.now) }
        return taken.uses
    }

    /// - Returns: whether all running nodes have sent their messages.
    private mutating func updateMirrors(for tickets: [ReplayTicket], uses: Uses) async -> Bool {
        guard let since = tickets.map(\.since).min() else { return true }
        let peers = await self.cluster.contacts().peers.subtracting(tickets.compactMap(\.failed))
        let results = await withTaskGroup(of: (Process, ReplayMirror, Bool).self) { [self] group in
            for peer in peers {
                group.addTask {
                    var mirror =
                        self.mirrors[peer].flatMap { $0.since <= since ? $0 : nil } ?? ReplayMirror(since: since)
                    let isComplete = await self.update(&mirror, from: peer, uses: uses)
                    return (peer, mirror, isComplete)
                }
            }
            return await group.reduce(into: []) { $0.append($1) }
        }
        for (peer, mirror, _) in results { self.mirrors[peer] = mirror }
        let remaining = await self.cluster.contacts().responsive
        return results.allSatisfy { peer, _, isComplete in isComplete || !remaining.contains(peer) }
    }

    private func update(_ mirror: inout ReplayMirror, from peer: Process, uses: Uses) async -> Bool {
        let deadline = NIODeadline.now() + Self.fetchTimeout
        var end: Int?
        while mirror.position < end ?? .max {
            let request = mirror.request(now: self.now, uses: end == nil ? uses : [:])
            // An error is not logged here, because the incomplete replay that results from it is logged.
            guard .now() < deadline,
                let response = try? await self.node.send(request, ofPeer: peer.name, within: deadline - .now())
            else { return false }
            mirror.apply(response, bytesMax: self.replay.bytesMax, now: self.now)
            end = end ?? response.end
        }
        return true
    }
}
