/// One page of a sorted list of users, roles or bans.
package struct DirectoryListing<Item: Codable & Equatable & Sendable>: Codable, Equatable, Sendable {
    package var items: [Item]
    /// The value of `after` for the next page; nil on the last page.
    package var next: String?
    /// The number of items on all pages.
    package var total: Int
}

/// A user as shown to operators. In a conflict, `roles` are those that every version has.
package struct ListedUser: Codable, Equatable, Sendable {
    package var name: String
    package var roles: [String]
    package var clientID: String?
    package var disabled: Bool
    package var conflict: Bool

    private enum CodingKeys: String, CodingKey {
        case name, roles, disabled, conflict
        case clientID = "client_id"
    }
}

/// A role as shown to operators. In a conflict, it has what every version allows and what any version denies.
package struct ListedRole: Codable, Equatable, Sendable {
    package var name: String
    package var read: [String]
    package var write: [String]
    package var deny: [String]
    package var conflict: Bool
}

/// An active ban as shown to operators. In a conflict, it is the version that lasts longest.
package struct ListedBan: Codable, Equatable, Sendable {
    package var kind: BanKind
    package var value: String
    /// The remaining time, rounded up; nil for a permanent ban.
    package var seconds: Int?
    package var reason: String?
    package var conflict: Bool
}
