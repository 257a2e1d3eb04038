import Cluster
import DunlinControl
import LocalBroker
import NIOCore

/// Keeps the node's `ReplaySnapshot` up to date with the messages of all nodes, and gives each returning client a
/// cursor that begins at its `ReplayTicket`. One task owns the dispatcher.
struct ReplayDispatcher: Sendable {
    private typealias Process = ReplaySubscriber.Process
    private typealias Uses = [ReplayTickets.Key: ReplayTickets.Use]

    /// How long SUBACK waits for a peer's messages.
    private static let fetchTimeout: TimeAmount = .seconds(5)
    /// A snapshot begins this much earlier than its first ticket, so that it also serves the other tickets of the same
    /// interruption.
    private static let leadMilliseconds: Int64 = 3_000
    /// This node's number in the snapshot.
    private static let ownSource: UInt16 = 0

    private let replay: FailoverReplay
    private let cluster: ClusterService
    private let node: StatusCollector
    private let finder: ReplayTicketFinder
    /// The granted tickets, kept for each connection's further subscriptions.
    private var granted: [ReplayTickets.Key: (ticket: ReplayTicket, time: UInt64)] = [:]
    private var snapshot: ReplaySnapshot?
    private var mirrors: [Process: ReplayMirror] = [:]
    /// The position in this node's buffer up to which the snapshot has its messages.
    private var ownPosition: Int = 0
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
        let isComplete = await self.updateSnapshot(for: tickets, uses: uses)
        for (request, grant) in zip(requests, grants) {
            let result = grant.map { grant -> FailoverReplay.Grant in
                guard self.isInTime(grant), let snapshot = self.snapshot else { return .expired }
                var starts = [Self.ownSource: grant.ticket.since]
                for mirror in self.mirrors.values { starts[mirror.source] = mirror.start(for: grant.ticket) }
                var result = snapshot.grant(for: request.query, ticket: grant.ticket, starts: starts)
                result.isComplete = result.isComplete && isComplete
                return result
            }
            request.reply(result)
        }
    }

    /// Frees expired grants and tickets, and the snapshot once no grant remains.
    mutating func sweep() async {
        let now = self.now
        guard now >= self.nextSweep else { return }
        self.nextSweep = now.shifted(by: FailoverReplay.subscribeMilliseconds)
        self.granted = self.granted.filter { now.lead(over: $0.value.time) < 2 * FailoverReplay.subscribeMilliseconds }
        if self.granted.isEmpty { self.replaceSnapshot(with: nil) }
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

    private mutating func replaceSnapshot(with snapshot: ReplaySnapshot?) {
        (self.snapshot, self.mirrors, self.ownPosition) = (snapshot, [:], 0)
    }

    /// - Returns: whether all running nodes have sent their messages.
    private mutating func updateSnapshot(for tickets: [ReplayTicket], uses: Uses) async -> Bool {
        guard let earliest = tickets.map(\.earliestStart).min() else { return true }
        if earliest < self.snapshot?.since ?? .max {
            let since = earliest.shifted(by: -Self.leadMilliseconds)
            self.replaceSnapshot(with: ReplaySnapshot(since: since, budget: self.replay.budget))
        }
        let peers = await self.cluster.contacts().peers.subtracting(tickets.compactMap(\.failed))
        for peer in peers where self.mirrors[peer] == nil {
            let source = UInt16(clamping: self.mirrors.count + 1)
            self.mirrors[peer] = ReplayMirror(since: self.snapshot?.since ?? earliest, source: source)
        }
        let isComplete = await self.updateMirrors(of: peers, uses: uses)
        let own = await self.replay.messages(of: self.node.broker).suffix(from: self.ownPosition)
        self.ownPosition = own.end
        let additions = peers.compactMap { self.mirrors[$0]?.takeMessages() }
        self.snapshot?.append(additions + [ReplaySnapshot.Addition(own, source: Self.ownSource, shift: 0)])
        return isComplete
    }

    private mutating func updateMirrors(of peers: Set<Process>, uses: Uses) async -> Bool {
        let results = await withTaskGroup(of: (Process, ReplayMirror, Bool).self) { [self] group in
            for (peer, mirror) in self.mirrors where peers.contains(peer) {
                group.addTask {
                    var mirror = mirror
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
