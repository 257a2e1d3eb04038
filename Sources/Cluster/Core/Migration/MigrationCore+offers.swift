package import DunlinClusterTypes
package import NIOCore

/// Handing sessions over to other nodes before this one stops.
///
/// The sessions of offline clients are offered to the peers in turn. A peer that has no session for the client claims
/// it from this node only, and announces it to the other nodes afterwards. The claim uses the session's existing epoch,
/// so a client that connects anywhere in the meantime takes precedence. A session that is not claimed within
/// `offerTimeout` stays here, so none is lost.
extension MigrationCore {
    struct Offers: Sendable {
        /// How many sessions are offered at a time: enough to keep peers busy, few enough for links that also carry
        /// messages.
        private static let openMax = 64
        /// How many offered sessions may be unsent while clients are claiming their sessions. The limit is low because
        /// each step of a client's migration queues behind the steps of the offers.
        private static let unsentMaxBesideClients = 4
        /// How long after one client's claim another is expected.
        private static let clientInterval = TimeAmount.milliseconds(20)

        struct Offer: Sendable {
            var session: OfferedSession
            var peer: String
            var deadline: NIODeadline
            /// The session has been sent, and only waits for the peer to store it.
            var isSent = false
        }

        let peers: [String]
        /// Sessions still to be offered, in reverse order.
        private var waiting: [OfferedSession]
        /// The clients in `waiting` whose sessions have not been withdrawn, by hash as in `HandedOffSessions`.
        private var unclaimed: Set<Int>
        /// Sessions that are offered and still here, by client.
        var open: [String: Offer] = [:]
        /// For each peer, the time before which none of the offers to that peer expires.
        private var extendedUntil: [String: NIODeadline] = [:]
        private var expectsClientsUntil = NIODeadline.distantPast
        private var lastPeer = 0

        init(_ sessions: [OfferedSession], to peers: Set<String>) {
            self.peers = peers.sorted()
            self.waiting = sessions.reversed()
            self.unclaimed = Set(sessions.lazy.map(\.clientID.hashValue))
        }

        var nextDeadline: NIODeadline? { self.open.values.lazy.map(self.deadline).min() }

        func deadline(of offer: Offer) -> NIODeadline {
            max(offer.deadline, self.extendedUntil[offer.peer] ?? .distantPast)
        }

        /// The next session to offer, or nil if none is left or enough are in flight.
        mutating func nextSession(now: NIODeadline) -> OfferedSession? {
            guard self.open.count < Self.openMax else { return nil }
            if now < self.expectsClientsUntil {
                guard self.open.values.count(where: { !$0.isSent }) < Self.unsentMaxBesideClients else { return nil }
            }
            while let session = self.waiting.popLast() {
                if self.unclaimed.remove(session.clientID.hashValue) != nil { return session }
            }
            return nil
        }

        /// Withdraws a session that its client has claimed or discarded. If the session were offered anyway, the peer
        /// would treat it as a second session.
        mutating func withdraw(_ client: String, now: NIODeadline) {
            if self.unclaimed.remove(client.hashValue) != nil { self.expectsClientsUntil = now + Self.clientInterval }
        }

        /// Stops offering sessions. Those that have not been offered yet stay on this node.
        mutating func giveUp() {
            self.waiting = []
            self.unclaimed = []
        }

        /// Returns the next linked peer in round-robin order.
        mutating func nextPeer(among linked: Set<String>) -> String? {
            for _ in self.peers {
                self.lastPeer += 1
                let peer = self.peers[self.lastPeer % self.peers.count]
                if linked.contains(peer) { return peer }
            }
            return nil
        }

        /// A busy peer may take long to claim all its sessions, so each of its claims extends the deadline of its other
        /// offers.
        mutating func onClaim(of client: String, from peer: String, until deadline: NIODeadline) {
            if self.open[client]?.peer == peer { self.extendedUntil[peer] = deadline }
        }

        /// Offers the sessions that were offered to an absent peer to the other peers instead.
        mutating func onPeerAbsent(_ peer: String) {
            for (client, offer) in self.open.sorted(by: { $0.key < $1.key }) where offer.peer == peer {
                self.open[client] = nil
                self.waiting.append(offer.session)
                self.unclaimed.insert(client.hashValue)
            }
        }
    }

    /// Begins to offer sessions. The action `offersOver` reports the end, and may be among the returned actions.
    ///
    /// - Parameter peers: the nodes that should receive them. Those without a link get none.
    package mutating func offer(
        _ sessions: [OfferedSession],
        to peers: Set<String>,
        now: NIODeadline
    ) -> [Action] {
        self.offers = Offers(sessions, to: peers)
        for outgoing in self.outgoing.values where !outgoing.isFencing {
            self.offers?.withdraw(outgoing.claim.clientID, now: now)
        }
        return self.offerMore(now: now)
    }

    mutating func offerMore(now: NIODeadline) -> [Action] {
        // Move the value out of `self.offers`. With a second reference to it, the first change would copy all waiting
        // sessions.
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

    /// Tells a claimant which node has taken the session. That node's own announcement may arrive after this node's
    /// response.
    mutating func reportHolder(_ claim: MigrationMessage.Claim, to peer: String) -> [Action] {
        guard let holder = self.handedOff.takeHolder(of: claim.clientID), holder.name != peer else { return [] }
        return [.send(.handedOff(claim: claim.number, holder: holder), to: peer)]
    }

    /// Drops the offers that have timed out, so that their sessions stay on this node, and offers further sessions.
    mutating func onOfferTime(_ now: NIODeadline) -> [Action] {
        guard let offers = self.offers else { return [] }
        for (client, offer) in offers.open where offers.deadline(of: offer) <= now {
            // A session that is migrating has its own deadlines.
            if self.outgoing.contains(client: client) {
                self.offers?.open[client]?.deadline = now + self.settings.offerTimeout
            } else {
                self.offers?.open[client] = nil
            }
        }
        return self.offerMore(now: now)
    }
}
