import NIOCore

extension Broker {
    /// Lists clients of this node, ordered by the bytes of their identifiers. Takes time in proportion to all sessions,
    /// but blocks no event loop.
    ///
    /// A client is listed if it has a session throughout the call, even if it reconnects meanwhile. Continuing after
    /// the last identifier returns each such client exactly once, because its position in the order does not change. A
    /// new client is listed if its position has not been passed yet.
    package func clients(_ query: ClientQuery) async throws(BrokerStopped) -> ClientPage {
        guard let page = await self.page(query) else { throw BrokerStopped() }
        return page
    }

    /// Nil if the broker has been stopped.
    func page(_ query: ClientQuery) async -> ClientPage? {
        var selection = ClientSelection(query)
        var listings: [NIOLoopBound<ClientListing>] = []
        for shard in self.shards.indices {
            guard let listing = await self.query(shard, { $0.beginListing() }) else { return nil }
            listings.append(listing)
        }
        let selections = await withTaskGroup(of: ClientSelection?.self) { group in
            for shard in self.shards.indices { group.addTask { await self.select(query, of: shard) } }
            return await group.reduce(into: []) { $0.append($1) }
        }
        for found in selections {
            guard let found else { return nil }
            selection.add(found)
        }
        for (shard, listing) in listings.enumerated() {
            let filter = selection.filter
            guard let rest = await self.query(shard, { $0.endListing(listing.value, filter) }) else { return nil }
            selection.add(rest)
        }
        return selection.takePage()
    }
}

extension Broker {
    /// Searches one shard.
    private func select(_ query: ClientQuery, of shard: Int) async -> ClientSelection? {
        var selection = ClientSelection(query)
        var next: Int? = 0
        while let first = next {
            let filter = selection.filter
            let part = await self.search(shard, from: first) { $0.findClients(fromSlot: $1, filter) }
            guard let part else { return nil }
            selection.add(part.clients)
            next = part.next
        }
        return selection
    }

    /// After finding this many clients, a search returns to its caller, which sorts them off the loop and narrows the
    /// filter.
    private static let foundMax = 256

    /// Searches a shard's sessions from a slot on, until the end or until it has found `foundMax` clients.
    ///
    /// - Parameter slice: searches for the time of a `LoopSlice`.
    /// - Returns: nil if the broker has been stopped.
    func search<Client: Sendable>(
        _ shard: Int,
        from first: Int,
        _ slice: @escaping @Sendable (Shard, _ slot: Int) -> (clients: [Client], next: Int?)
    ) async -> (clients: [Client], next: Int?)? {
        await self.shared.requests.request { respond in
            self.shared.mailboxes[shard].post(
                .command { shard in
                    var found: [Client] = []
                    var slot = first
                    shard.inSlices { () -> (clients: [Client], next: Int?)? in
                        let part = slice(shard, slot)
                        found += part.clients
                        guard let next = part.next, found.count < Self.foundMax else { return (found, part.next) }
                        slot = next
                        return nil
                    }.whenSuccess(respond)
                }
            )
        }
    }
}

/// The broker has been stopped, so it cannot respond.
package struct BrokerStopped: Error, CustomStringConvertible {
    package let description = "the broker has been stopped"
}

/// The result of looking up a client on one shard.
enum Found<Value: Sendable>: Sendable {
    /// Nil if the session has ended.
    case here(Value?)
    /// The session has moved to another shard or slot.
    case elsewhere
}

/// A listing of a shard's clients in progress. Owned by the shard's event loop.
final class ClientListing {
    /// The sessions created since the listing began. Each may replace a session in a slot that had not been searched
    /// yet.
    var newSessions: [Session] = []
}

@available(*, unavailable)
extension ClientListing: Sendable {}

extension Shard {
    /// The maximum number of slots that one `LoopSlice` searches.
    static let listingStep = 4096
    /// The cost of building a client's status, expressed as a number of searched slots.
    static let descriptionCost = 8
    /// The number of identifier bytes that cost as much to search as one slot. Clients may choose very long
    /// identifiers.
    private static let searchedBytes = 32

    func beginListing() -> NIOLoopBound<ClientListing> {
        let listing = ClientListing()
        self.sessions.begin(listing)
        return NIOLoopBound(listing, eventLoop: self.eventLoop)
    }

    /// Finds clients that match a filter, from a slot on.
    ///
    /// - Returns: the clients, and the next slot to search; nil at the end.
    func findClients(
        fromSlot first: Int,
        _ filter: ClientSelection.Filter
    ) -> (clients: [ClientStatus], next: Int?) {
        var clients: [ClientStatus] = []
        let next = self.walkSessions(from: first, stepsMax: Self.listingStep) { session in
            let steps = session.clientID.text.utf8.count / Self.searchedBytes
            guard let client = self.describe(session, filter) else { return steps }
            clients.append(client)
            return steps + Self.descriptionCost
        }
        return (clients, next)
    }

    /// Ends a listing, and returns the matching clients whose sessions were created during it.
    func endListing(_ listing: ClientListing, _ filter: ClientSelection.Filter) -> [ClientStatus] {
        self.sessions.end(listing)
        return listing.newSessions.compactMap { self.describe($0, filter) }
    }

    /// Describes a session's client; nil if it does not match or the session has ended. A client counts as offline
    /// while its session is migrating or it is waiting for CONNACK.
    func describe(_ session: Session, _ filter: ClientSelection.Filter) -> ClientStatus? {
        let connection = session.connection
        guard filter.wants(session.clientID, isConnected: connection != nil) else { return nil }
        let isMatch: Bool? = filter.search?.matches(
            id: session.clientID.text,
            user: session.state.userName?.text,
            address: connection?.remoteAddress
        )
        if isMatch == false { return nil }
        // An incoming migration is fetching this session for a client that already has one here.
        if session.cutover?.side == .arriving { return nil }
        guard connection != nil || session.phase != .departing || self.hasOtherSession(session) else { return nil }
        let exposure = self.exposure(of: session)
        if let cost = filter.search?.cost, cost != exposure.cost { return nil }
        var client: ClientStatus = ClientStatus(
            id: session.clientID.text,
            userName: session.state.userName?.text,
            connected: connection.map { connection in
                ClientStatus.Connected(
                    address: connection.remoteAddress,
                    listener: connection.listener.configuration.name,
                    version: connection.version
                )
            },
            since: session.since,
            queuedMessages: session.state.queue.waitingCount + session.state.queue.unfinishedCount
        )
        client.subscriptionCount = session.state.subscriptions.count
        client.isPersistent = session.state.expirySeconds > 0
        client.exposure = exposure
        client.keepAlive = connection.map { Int($0.connect.keepAlive) }
        return client
    }

    /// Describes the client whose session this shard has or is about to get.
    func describe(_ clientID: ClientID, _ location: SessionShardMap.Location) -> Found<ClientStatus> {
        guard let session = self.sessions.find(clientID, location) else { return .elsewhere }
        return .here(self.describe(session, ClientSelection.Filter()))
    }

    /// Whether the client of a departing session still belongs to this node, because it has another session here or
    /// because this session has not left yet.
    private func hasOtherSession(_ session: Session) -> Bool {
        guard let location = self.shared.directory.location(of: session.clientID) else { return false }
        // A migrating session belongs to the source until the destination has it.
        if let cutover = session.cutover { return !cutover.hasLeft }
        return location != session.location
    }

    /// The wall clock's time a number of milliseconds ago.
    func wallTime(ago milliseconds: UInt64) -> UInt64 {
        let now = self.shared.wallClock()
        return now - min(milliseconds, now)
    }
}
