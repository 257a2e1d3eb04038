package import LocalBroker

/// Lists one page of this node's users, roles or bans.
package struct DirectoryListRequest: ControlRequest {
    package static let command: String = "directory-list"
    package static let limitMax: Int = 10_000

    package enum Kind: String, Codable, Sendable {
        case users, roles, bans
    }

    /// Only the list of the requested kind is filled.
    package struct Response: Codable, Sendable {
        /// The node that was asked.
        package var node: String
        package var users: [ListedUser] = []
        package var roles: [ListedRole] = []
        package var bans: [ListedBan] = []
        /// The `after` of the next page; nil on the last page.
        package var next: String?
        /// The number of items on all pages.
        package var total: Int = 0
        /// Set if there are no items and the node's settings do not permit any.
        package var refusal: DirectoryRefusal?

        package init(node: String = "") {
            self.node = node
        }
    }

    package var kind: Kind
    package var after: String?
    package var limit: Int

    package init(kind: Kind, after: String? = nil, limit: Int = 1000) {
        self.kind = kind
        self.after = after
        self.limit = limit
    }

    /// - Parameter now: Unix time in milliseconds.
    func respond(from directory: Directory, of node: String, _ support: DirectorySupport, now: Int64) -> Response {
        let limit: Int = min(max(1, self.limit), Self.limitMax)
        var response: Response = Response(node: node)
        switch self.kind {
        case .users:
            let page: DirectoryListing<ListedUser> = directory.users(after: self.after, limit: limit)
            (response.users, response.next, response.total) = (page.items, page.next, page.total)
        case .roles:
            let page: DirectoryListing<ListedRole> = directory.roles(after: self.after, limit: limit)
            (response.roles, response.next, response.total) = (page.items, page.next, page.total)
        case .bans:
            let page: DirectoryListing<ListedBan> = directory.bans(after: self.after, limit: limit, now: now)
            (response.bans, response.next, response.total) = (page.items, page.next, page.total)
        }
        if response.total == 0 { response.refusal = support.refusal(isBan: self.kind == .bans) }
        return response
    }
}
