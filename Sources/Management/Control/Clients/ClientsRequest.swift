package import LocalBroker
import NIOCore
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Lists a node's connected clients and offline sessions. `node clients --json` prints the response, which
/// docs/reference/admin-commands.md describes.
package struct ClientsRequest: ControlRequest {
    package static let command = "clients"

    package enum State: String, Codable, CaseIterable, Sendable {
        case connected, disconnected
    }

    /// The value by which clients are sorted, in descending order. The names are those of `ClientRanking`.
    package enum Sort: String, Codable, CaseIterable, Sendable {
        case received, sent, queued, dropped
    }

    package static let limits = 1...10_000
    package static let limitDefault = 1000
    package static let searchBytesMax = 1024

    /// A substring of the client identifier, or a pattern for the whole identifier if it contains `*` or `?`.
    package var search: String?
    /// `user`, `address` and `anyField` work like `search`. They match the user name, the address, and any of
    /// identifier, user name and address.
    package var user: String?
    package var address: String?
    package var anyField: String?
    package var failover: FailoverExposure.Cost?
    /// True for only the clients of stations. Release 0.7.0 ignores it.
    var stations: Bool?
    package var state: State?
    /// The maximum number of clients to list.
    package var limit: Int?
    /// The `next` value of the previous response.
    package var after: String?
    /// Nil to sort by identifier. Otherwise the response has only the top clients, and no `next`.
    package var sort: Sort?

    package init(
        search: String? = nil,
        state: State? = nil,
        limit: Int? = nil,
        after: String? = nil,
        sort: Sort? = nil
    ) {
        self.search = search
        self.state = state
        self.limit = limit
        self.after = after
        self.sort = sort
    }

    package struct Response: Codable, Equatable, Sendable {
        package var items: [Item]
        /// The `after` value for the next page; nil on the last page.
        package var next: String?
        /// True if `user`, `address` or `anyField` was applied. Release 0.7.0 otherwise discards the response.
        package var searched: Bool?
    }

    /// A client's recent traffic per second. `droppedMessages` is instead a total since the client connected.
    package struct Traffic: Codable, Equatable, Sendable {
        package var receivedMessages: Double
        package var receivedBytes: Double
        package var sentBytes: Double
        package var droppedMessages: UInt64

        package enum CodingKeys: String, CodingKey {
            case receivedMessages = "received_messages"
            case receivedBytes = "received_bytes"
            case sentBytes = "sent_bytes"
            case droppedMessages = "dropped_messages"
        }
    }

    /// A client. Missing values are null, so that all clients have the same fields.
    package struct Item: Codable, Equatable, Sendable {
        package var id: String
        package var user: String?
        package var address: String?
        package var listener: String?
        package var version: String?
        package var state: State
        package var connectedSince: String?
        package var disconnectedSince: String?
        package var queuedMessages: Int
        /// Set only if traffic was requested and the client is connected.
        package var traffic: Traffic?
        /// The number of subscriptions.
        package var subscriptions: Int?
        package var persistent: Bool?
        package var failover: FailoverExposure?
        package var keepAliveSeconds: Int?

        package enum CodingKeys: String, CodingKey {
            case id, user, address, listener, version, state, traffic, subscriptions, persistent, failover
            case keepAliveSeconds = "keep_alive_seconds"
            case connectedSince = "connected_since"
            case disconnectedSince = "disconnected_since"
            case queuedMessages = "queued_messages"
        }
    }
}

extension ClientsRequest {
    private var clientSearch: ClientSearch? {
        ClientSearch(user: self.user, address: self.address, anyField: self.anyField, cost: self.failover)
    }

    /// - Throws: `ControlFailure` if the limit or the cursor is invalid.
    package func respond(by broker: Broker) async throws -> Response {
        let limit = self.limit ?? Self.limitDefault
        guard Self.limits.contains(limit) else {
            throw ControlFailure("limit must be between \(Self.limits.lowerBound) and \(Self.limits.upperBound)")
        }
        var query = ClientQuery(
            pattern: self.search.map { IdentifierPattern($0) },
            isConnected: self.state.map { $0 == .connected },
            after: try self.after.map { cursor in
                guard let id = Self.identifier(ofCursor: cursor) else { throw ControlFailure(Self.noCursor) }
                return id
            },
            countMax: limit
        )
        query.search = self.clientSearch
        if self.stations == true {
            let users: Set<String> = Set(broker.directory.read { $0 }.stations.keys)
            query.search = ClientSearch(user: nil, address: nil, anyField: nil, users: users)
        }
        let searched: Bool? = query.search == nil ? nil : true
        if let sort = self.sort, let ranking = ClientRanking(rawValue: sort.rawValue) {
            return Response(
                items: try await broker.busiest(ranking, query).map { Item($0.client, $0.traffic) },
                searched: searched
            )
        }
        let page = try await broker.clients(query)
        return Response(
            items: page.clients.map { Item($0) },
            next: page.hasMore ? page.clients.last.map { Self.cursor(behind: $0.id) } : nil,
            searched: searched
        )
    }

    /// Calls `body` with the matching clients of all nodes.
    ///
    /// - Returns: the nodes that did not respond.
    /// - Throws: `ControlFailure` if a node stops responding after its first page.
    func forEachInCluster(
        on status: StatusCollector,
        within timeout: TimeAmount,
        _ body: (_ node: String, Item) -> Void
    ) async throws -> [UnavailableNode] {
        async let others = status.queryPeers(self, within: timeout)
        let own: (node: String, body: Response) = (status.identity.name, try await self.respond(by: status.broker))
        let (peers, missing) = await others
        for (node, var page) in peers + [own] {
            while true {
                for item in page.items { body(node, item) }
                guard let next: String = page.next else { break }
                var request: ClientsRequest = self
                request.after = next
                page =
                    node == own.node
                    ? try await request.respond(by: status.broker) : try await status.send(request, ofPeer: node)
            }
        }
        return missing
    }

    package static let noCursor = "'after' must be the 'next' value from the previous page"

    /// Encodes the identifier as base64url (RFC 4648, section 5), so that it is safe to copy whatever it contains.
    package static func cursor(behind id: String) -> String { Base64.encodeForURLs(Array(id.utf8)) }

    package static func identifier(ofCursor cursor: String) -> String? {
        Base64.decodeForURLs(cursor).flatMap { String(validating: $0, as: UTF8.self) }
    }
}

extension ClientsRequest.Item {
    package init(_ client: ClientStatus, _ traffic: ClientTraffic? = nil) {
        let since = Date(timeIntervalSince1970: TimeInterval(client.since / 1_000)).formatted(.iso8601)
        let connected = client.connected
        self.id = client.id
        self.user = client.userName
        self.address = ClientSearch.text(of: connected?.address)
        self.listener = connected?.listener
        self.version = connected?.versionNumber
        self.state = connected == nil ? .disconnected : .connected
        self.connectedSince = connected == nil ? nil : since
        self.disconnectedSince = connected == nil ? since : nil
        self.queuedMessages = client.queuedMessages
        self.subscriptions = client.subscriptionCount
        self.persistent = client.isPersistent
        self.failover = client.exposure
        self.keepAliveSeconds = client.keepAlive
        self.traffic = traffic.map { ClientsRequest.Traffic($0) }
    }

    /// The value by which `sort` ranks this client.
    package func amount(_ sort: ClientsRequest.Sort) -> Double {
        switch sort {
        case .received: self.traffic?.receivedBytes ?? 0
        case .sent: self.traffic?.sentBytes ?? 0
        case .queued: Double(self.queuedMessages)
        case .dropped: Double(self.traffic?.droppedMessages ?? 0)
        }
    }

    package func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: CodingKeys.self)
        try container.encode(self.id, forKey: .id)
        try container.encode(self.user, forKey: .user)
        try container.encode(self.address, forKey: .address)
        try container.encode(self.listener, forKey: .listener)
        try container.encode(self.version, forKey: .version)
        try container.encode(self.state, forKey: .state)
        try container.encode(self.connectedSince, forKey: .connectedSince)
        try container.encode(self.disconnectedSince, forKey: .disconnectedSince)
        try container.encode(self.queuedMessages, forKey: .queuedMessages)
        try container.encodeIfPresent(self.traffic, forKey: .traffic)
        try container.encodeIfPresent(self.subscriptions, forKey: .subscriptions)
        try container.encodeIfPresent(self.persistent, forKey: .persistent)
        try container.encodeIfPresent(self.failover, forKey: .failover)
        try container.encode(self.keepAliveSeconds, forKey: .keepAliveSeconds)
    }
}

extension ClientsRequest.Traffic {
    /// The table cells for received messages, received bytes, sent bytes and dropped messages.
    fileprivate var columns: [String] {
        [
            "\(Int(self.receivedMessages))", StatusText.bytes(Int(self.receivedBytes)),
            StatusText.bytes(Int(self.sentBytes)), "\(self.droppedMessages)",
        ]
    }

    package init(_ traffic: ClientTraffic) {
        // Rounding keeps the numbers in the JSON short.
        func rounded(_ value: Double) -> Double { (value * 10).rounded() / 10 }
        self.init(
            receivedMessages: rounded(traffic.receivedMessages),
            receivedBytes: rounded(traffic.receivedBytes),
            sentBytes: rounded(traffic.sentBytes),
            droppedMessages: traffic.droppedMessages
        )
    }
}

extension ClientsRequest.Response {
    /// The table for a terminal. Long identifiers are truncated.
    package var table: String {
        let heading = [
            "id", "user", "address", "listener", "version", "state", "since", "queued", "keep alive", "failover",
        ]
        let rows: [[String]] = self.items.map { client in
            let since: String? = client.connectedSince ?? client.disconnectedSince
            let cells: [String?] = [
                client.id.logged, client.user?.logged, client.address, client.listener, client.version,
                client.state.rawValue, since, String(client.queuedMessages),
                client.keepAliveSeconds.map { String($0) }, client.failover?.text,
            ]
            return cells.map { $0 ?? "-" }
        }
        return TextTable.render([heading] + rows)
    }

    /// The table of traffic per client, for a terminal. Rates are per second.
    package var trafficTable: String {
        let heading = ["id", "user", "address", "messages in", "bytes in", "bytes out", "queued", "dropped"]
        let rows = self.items.map { client -> [String] in
            let traffic = client.traffic?.columns ?? ["-", "-", "-", "-"]
            let name = [client.id.logged, client.user?.logged ?? "-", client.address ?? "-"]
            return name + traffic.prefix(3) + ["\(client.queuedMessages)", traffic[3]]
        }
        return TextTable.render([heading] + rows)
    }
}
