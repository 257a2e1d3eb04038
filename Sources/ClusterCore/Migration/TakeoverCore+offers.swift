package import DunlinClusterTypes
package import NIOCore

/// Giving sessions to other nodes before this one ends.
///
/// Each session is offered to one peer, which claims it as if the client had connected there. Until then it stays here,
/// so that it is never lost.
extension TakeoverCore {
    struct Offers: Sendable {
        /// How many sessions are offered at a time: enough to keep peers busy, few enough for links that also carry
        /// messages.
        private static let openMax = 64
        /// How many of them may be unsent while clients fetch their sessions: each step of a client's move waits behind theirs.
        private static let unsentMaxBesideClients = 4
        /// How long after one client the next is expected.
        private static let clientDistance = TimeAmount.milliseconds(20)

        struct Offer: Sendable {
            var session: OfferedSession
            var peer: String
            var deadline: NIODeadline
            /// It only waits for the peer's storage.
            var isSent = false
        }

        let peers: [String]
        /// Sessions still to be offered, in reverse order.
        private var waiting: [OfferedSession]
        /// The clients of those in `waiting` that are not withdrawn.
        private var unclaimed: Set<String>
        /// Sessions that are offered and still here, by client.
        var open: [String: Offer] = [:]
        /// By peer: before this time none of its offers ends.
        private var extendedUntil: [String: NIODeadline] = [:]
        private var expectsClientsUntil = NIODeadline.distantPast
        private var lastPeer = 0

        init(_ sessions: [OfferedSession], to peers: Set<String>) {
            self.peers = peers.sorted()
            self.waiting = sessions.reversed()
            self.unclaimed = Set(sessions.lazy.map(\.clientID))
        }

        var nextDeadline: NIODeadline? { self.open.values.lazy.map(self.deadline).min() }

        func deadline(of offer: Offer) -> NIODeadline {
            max(offer.deadline, self.extendedUntil[offer.peer] ?? .distantPast)
        }

        /// Nil if none is left, or enough are on their way.
        mutating func nextSession(now: NIODeadline) -> OfferedSession? {
            guard self.open.count < Self.openMax else { return nil }
            if now < self.expectsClientsUntil {
                guard self.open.values.count(where: { !$0.isSent }) < Self.unsentMaxBesideClients else { return nil }
            }
            while let session = self.waiting.popLast() {
                if self.unclaimed.remove(session.clientID) != nil { return session }
            }
            return nil
        }

        /// A client has fetched or discarded its session. If that were offered all the same, the peer would take it for a
        /// second one.
        mutating func withdraw(_ client: String, now: NIODeadline) {
            if self.unclaimed.remove(client) != nil { self.expectsClientsUntil = now + Self.clientDistance }
        }

        /// Sessions that are not offered yet stay here.
        mutating func giveUp() {
            self.waiting = []
            self.unclaimed = []
        }

        /// The next linked peer, each in turn.
        mutating func nextPeer(among linked: Set<String>) -> String? {
            for _ in self.peers {
                self.lastPeer += 1
                let peer = self.peers[self.lastPeer % self.peers.count]
                if linked.contains(peer) { return peer }
            }
            return nil
        }

        /// A busy peer may need long for all its sessions, so each claim gives it time for the others.
        mutating func onClaim(of client: String, from peer: String, until deadline: NIODeadline) {
            if self.open[client]?.peer == peer { self.extendedUntil[peer] = deadline }
        }

        /// Offers its sessions to the others.
        mutating func onPeerGone(_ peer: String) {
            for (client, offer) in self.open.sorted(by: { $0.key < $1.key }) where offer.peer == peer {
                self.open[client] = nil
                self.waiting.append(offer.session)
                self.unclaimed.insert(client)
            }
        }
    }

    /// Gives sessions away. The action `offersOver` says when that is over; it may be among those returned.
    ///
    /// - Parameter peers: the nodes to have them. Those without a link get none.
    package mutating func offer(
        _ sessions: [OfferedSession],
        to peers: Set<String>,
        now: NIODeadline
    ) -> [Action] {
        self.offers = Offers(sessions, to: peers)
        for departure in self.departures.values where !departure.isFencing {
            self.offers?.withdraw(departure.claim.clientID, now: now)
        }
        return self.offerMore(now: now)
    }

    mutating func offerMore(now: NIODeadline) -> [Action] {
        // Taken out, as a second reference would have the first change copy all that wait.
        guard var offers = self.offers.take() else { return [] }
        var offered: [String: [OfferedSession]] = [:]
        while let session = offers.nextSession(now: now) {
            guard let peer = offers.nextPeer(among: self.peers.linked) else {
                offers.giveUp()
                break
            }
            offers.open[session.clientID] = Offers.Offer(
                session: session,
                peer: peer,
                deadline: now + self.settings.offerTimeout
            )
            offered[peer, default: []].append(session)
        }
        let isOver = offers.open.isEmpty
        self.offers = isOver ? nil : offers
        return offered.sorted { $0.key < $1.key }.map { .send(.offer($0.value), to: $0.key) }
            + (isOver ? [.offersOver] : [])
    }

    /// The node that has taken a session tells all others, but this node's answer to a claim may be quicker.
    mutating func tellWhereGiven(_ claim: TakeoverMessage.Claim, to peer: String) -> [Action] {
        guard let owner = self.givenAway.removeValue(forKey: claim.clientID), owner.name != peer else { return [] }
        return [.send(.givenAway(claim: claim.number, owner: owner), to: peer)]
    }

    /// Sessions that nobody has claimed in time stay here.
    mutating func onOfferTime(_ now: NIODeadline) -> [Action] {
        guard let offers = self.offers else { return [] }
        for (client, offer) in offers.open where offers.deadline(of: offer) <= now {
            // A session on its way has deadlines of its own.
            if self.departures.contains(client: client) {
                self.offers?.open[client]?.deadline = now + self.settings.offerTimeout
            } else {
                self.offers?.open[client] = nil
            }
        }
        return self.offerMore(now: now)
    }
}
