import Cluster
import DunlinControl
import LocalBroker
import NIOCore

/// Finds where each returning client's replay begins (its `ReplayTicket`).
struct ReplayTicketFinder: Sendable {
    struct Taken: Sendable {
        /// The tickets, by the key of the new connection.
        var tickets: [ReplayTickets.Key: ReplayTicket] = [:]
        /// The uses that the next `ReplayFetch` must carry to each peer.
        var uses: [ReplayTickets.Key: ReplayTickets.Use] = [:]
    }

    private typealias Process = ReplaySubscriber.Process

    /// If a node does not respond to a lookup within this time, it counts as failed for the clients that were connected
    /// to it.
    private static let lookupTimeout: TimeAmount = .seconds(1)

    let replay: FailoverReplay
    let cluster: ClusterService
    let node: StatusCollector

    private var now: UInt64 { self.node.broker.nowMilliseconds }

    func removeExpiredTickets() async {
        let contacts = await self.cluster.contacts()
        self.replay.withTickets { tickets in
            tickets.removeOpen { contacts.times[$0] == nil && !contacts.peers.contains($0) }
            tickets.expire(now: self.now)
        }
    }

    func takeTickets(for clients: [ReplaySubscriber]) async -> Taken {
        guard !clients.isEmpty else { return Taken() }
        let contacts = await self.cluster.contacts()
        let responded = await withTaskGroup(of: Process?.self) { [self] group in
            for peer in contacts.responsive { group.addTask { await self.lookUp(clients, at: peer) ? peer : nil } }
            return await group.reduce(into: []) { $0.append($1) }
        }
        let failures = self.replay.withTickets { $0.confirmed(contacts.times) }.filter { !responded.contains($0.key) }
        let now = self.now
        let earliest = now.shifted(by: -self.replay.milliseconds)
        var result = Taken()
        for client in clients where result.tickets[client.key] == nil {
            guard
                let taken = self.replay.withTickets({
                    $0.take(for: client, failures: failures, earliest: earliest, now: now)
                })
            else { continue }
            result.tickets[client.key] = taken.ticket
            result.uses.merge(taken.uses) { $1 }
        }
        return result
    }

    /// Asks a peer for the clients' tickets. A client can reconnect before its old node's update arrives, or
    /// before a restarted node has received the peers' lists.
    ///
    /// - Returns: whether the peer responded. A peer without failover replay counts as not responding, which is
    ///   harmless because it has reported no subscribers.
    private func lookUp(_ clients: [ReplaySubscriber], at peer: Process) async -> Bool {
        let startTime = self.now
        guard
            let response = try? await self.node.send(
                ReplayLookup(clients: clients),
                ofPeer: peer.name,
                within: Self.lookupTimeout
            )
        else { return false }
        let (shift, now) = (startTime.lead(over: response.now), self.now)
        self.replay.withTickets {
            for subscriber in response.subscribers { $0.addReported(subscriber, shift: shift, now: now) }
        }
        return true
    }
}
