import DunlinClusterCore
import Support

/// Fetches the peers' `StoredRoutes` if this process has never had the subscription table of a member, as when it joins
/// during an outage.
///
/// Owned by the link loop.
final class RouteExchange {
    private struct Request {
        /// Identifies the incoming connection, as `outgoing` does the outgoing one. The request or its response is lost
        /// if either connection changes.
        var incoming: UInt64
        var outgoing: UInt64 = 0
        var members: Set<NodeID> = []
        var isPending: Bool = false
    }

    private static let frameBytes: Int = 64 << 10

    private unowned let outbox: OutboxCoordinator
    private unowned let failover: FailoverCoordinator
    private var hub: LinkHub { self.failover.hub }
    /// The last process of each member whose table has arrived.
    private var tables: [String: UInt64] = [:]
    /// The latest request to each peer that supports these requests.
    private var requests: [String: Request] = [:]

    init(_ outbox: OutboxCoordinator, failover: FailoverCoordinator) {
        self.outbox = outbox
        self.failover = failover
    }

    var isWaiting: Bool { self.requests.contains { $1.isPending && self.hub.peers[$0]?.outgoing.isResponsive == true } }

    func hasReceivedTable(of node: NodeID) -> Bool { self.tables[node.name] == node.epoch }

    func noteTable(of peer: LinkPeer) {
        if peer.incoming?.isTableCurrent == true || peer.table.sequence > 0 { self.tables[peer.name] = peer.epoch }
    }

    func onAvailable(_ peer: LinkPeer) {
        guard let number = peer.incoming?.number, self.requests[peer.name]?.incoming != number else { return }
        self.requests[peer.name] = Request(incoming: number)
        self.request()
    }

    /// - Parameter isStarting: this node is starting, so any member may have just failed. Gossip may still list such a
    ///   member as alive, or omit it because it is suspected.
    func request(isStarting: Bool = false) {
        let (hub, table): (LinkHub, MemberTable) = (self.hub, self.failover.core.members)
        let members = hub.peers.values.filter { !$0.name.isPromotedReplicaName }
        for peer in members { self.noteTable(of: peer) }
        self.tables = self.tables.filter { hub.peers[$0.key] != nil || table.roster[$0.key] != nil }
        self.requests = self.requests.filter { hub.peers[$0]?.incoming?.number == $1.incoming }
        let others: [NodeID] = isStarting ? members.map(\.process) + table.unreported(isPeer: hub.isPeer) : []
        let unknown = Set(self.outbox.members.missing + others).filter {
            !self.hasReceivedTable(of: $0) || hub.peers[$0.name].map(self.failover.mayHostUnknownSessions) == true
        }
        guard self.outbox.isDurable, !unknown.isEmpty else { return }
        for (name, last) in self.requests.sorted(by: { $0.key < $1.key }) {
            guard let link = hub.peers[name]?.outgoing, link.phase == .up,
                last.isPending ? last.outgoing != link.connects : !unknown.isSubset(of: last.members)
            else { continue }
            self.requests[name] = Request(
                incoming: last.incoming,
                outgoing: link.connects,
                members: unknown,
                isPending: true
            )
            link.send(.membership(.routesRequest))
        }
    }

    func respond(to peer: LinkPeer) {
        var part: [TableChange] = []
        var bytes = 0
        for route in self.outbox.routes.all {
            part.append(route)
            bytes += route.filter.count + 4
            guard bytes >= Self.frameBytes else { continue }
            peer.outgoing.send(.membership(.routes(exchange(&part, with: []))))
            bytes = 0
        }
        if !part.isEmpty { peer.outgoing.send(.membership(.routes(part))) }
        let members = self.failover.core.members.sortedRoster.filter {
            let hostsSessions = !self.failover.promotedPeers(at: $0.node.name).isEmpty
            return $0.state == .active
                && (hostsSessions || self.hub.peers[$0.node.name]?.persistentRoutes.isEmpty != true)
        }
        peer.outgoing.send(.membership(.routesEnd(members.prefix(OutboxReport.absentMax).map(\.node))))
    }

    func onEnd(_ members: [NodeID], from peer: LinkPeer) {
        self.requests[peer.name]?.isPending = false
        let unknown = members.filter { $0.name != self.hub.configuration.name && !self.hasReceivedTable(of: $0) }
        self.requests[peer.name]?.members.formUnion(unknown)
        self.outbox.onRoutesFetched(for: unknown)
    }
}

@available(*, unavailable)
extension RouteExchange: Sendable {}
