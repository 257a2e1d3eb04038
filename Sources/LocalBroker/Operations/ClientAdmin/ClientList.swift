/// The clients of a node, in the byte order of their identifiers.
///
/// The sequence loads one page at a time, so it uses little memory. A session that exists throughout the iteration
/// appears exactly once; one that begins or ends during it may be missing. The sequence ends early only if the broker
/// stops.
public struct ClientList: AsyncSequence, Sendable {
    public typealias Element = ClientStatus
    public typealias Failure = Never

    /// The page size. Each page takes time proportional to the number of sessions, so it should not be small.
    private static let partCount = 10_000

    private let broker: Broker
    private let prefix: String

    init(_ broker: Broker, startingWith prefix: String) {
        self.broker = broker
        self.prefix = prefix
    }

    /// An iterator over the clients.
    public struct AsyncIterator: AsyncIteratorProtocol {
        private let broker: Broker
        private var query: ClientQuery
        /// The current page, and how many of its clients have been returned.
        private var part = ClientPage(clients: [], hasMore: true)
        private var given = 0

        fileprivate init(_ broker: Broker, _ query: ClientQuery) {
            self.broker = broker
            self.query = query
        }

        /// Returns a recent snapshot of the next client, or `nil` at the end.
        public mutating func next() async -> ClientStatus? {
            while self.given == self.part.clients.count {
                guard self.part.hasMore else { return nil }
                self.query.after = self.part.clients.last?.id ?? self.query.after
                self.part = await self.broker.page(self.query) ?? ClientPage(clients: [], hasMore: false)
                self.given = 0
            }
            defer { self.given += 1 }
            return self.part.clients[self.given]
        }
    }

    public func makeAsyncIterator() -> AsyncIterator {
        var query = ClientQuery(countMax: Self.partCount)
        query.prefix = self.prefix
        return AsyncIterator(self.broker, query)
    }
}

extension Broker {
    /// Returns this node's connected and offline clients, ordered by identifier.
    ///
    /// ```swift
    /// for await client in broker.clients(startingWith: "press-") where client.queuedMessages > 10_000 {
    ///     await broker.disconnect(client.id)
    /// }
    /// ```
    ///
    /// - Parameter prefix: The prefix of the identifiers to include. The default includes all clients.
    public func clients(startingWith prefix: String = "") -> ClientList { ClientList(self, startingWith: prefix) }

    /// Looks up a client in constant time.
    ///
    /// - Returns: The client's status, or `nil` if it has no session on this node.
    public func client(_ id: String) async -> ClientStatus? {
        let clientID = ClientID(text: id)
        while let location = self.shared.directory.location(of: clientID) {
            switch await self.query(location.shard, { $0.describe(clientID, location) }) {
            case .here(let client)?: return client
            case .elsewhere?: continue
            case nil: return nil
            }
        }
        return nil
    }
}
