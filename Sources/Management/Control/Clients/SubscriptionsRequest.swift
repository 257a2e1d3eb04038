package import LocalBroker
import Support

/// Requests a page of one node's subscriptions.
package struct SubscriptionsRequest: ControlRequest {
    package static let command: String = "subscriptions"
    package static let limits: ClosedRange<Int> = 1...1000

    package struct Item: Codable, Sendable {
        var client: String
        var filter: String
        var qos: UInt8
        var connected: Bool
    }

    package struct Response: Codable, Sendable {
        package var items: [Item]
        /// The `after` value for the next page, or nil on the last page.
        package var next: String?
    }

    private var search: String?
    private var limit: Int
    private var after: String?

    package init(search: String?, limit: Int, after: String?) {
        self.search = search
        self.limit = limit
        self.after = after
    }

    package func respond(by broker: Broker) async throws -> Response {
        guard Self.limits.contains(self.limit) else {
            throw ControlFailure("limit must be between \(Self.limits.lowerBound) and \(Self.limits.upperBound)")
        }
        guard let after: [UInt8] = self.after.map({ Base64.decodeForURLs($0) }) ?? [] else {
            throw ControlFailure(ClientsRequest.noCursor)
        }
        let pattern: IdentifierPattern? = self.search.map { IdentifierPattern($0) }
        let (rows, hasMore) = try await broker.listSubscriptions(matching: pattern, after: after, countMax: self.limit)
        let items: [Item] = rows.map { (row: ListedSubscription) -> Item in
            let filter: String = String(decoding: row.filter, as: UTF8.self)
            return Item(client: row.client, filter: filter, qos: row.qos, connected: row.isConnected)
        }
        return Response(items: items, next: hasMore ? rows.last.map { Base64.encodeForURLs($0.key) } : nil)
    }
}
