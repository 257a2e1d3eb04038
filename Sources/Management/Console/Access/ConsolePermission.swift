import Protocol

/// The console's permissions, each of which includes the preceding ones. Health checks need no permission.
enum ConsolePermission: String, CaseIterable, Comparable, Sendable {
    /// Allows reading `/metrics`.
    case metrics
    /// Allows viewing statistics, and the names of nodes, clients, users and topics.
    case view
    /// Also allows reading messages, disconnecting clients and deleting retained messages.
    case operate

    static func < (left: Self, right: Self) -> Bool { left.rank < right.rank }

    private var rank: Int { Self.allCases.firstIndex(of: self) ?? 0 }
}

/// A part of the `operate` permission, for a script's token.
enum ConsoleScope: String, CaseIterable, Sendable {
    case publish, disconnect, bans, users
}

/// The sender of a request.
struct ConsolePrincipal: Equatable, Sendable {
    var permission: ConsolePermission
    /// The name for the log; nil for anonymous access.
    var name: String?
    /// Distinguishes tokens with the same `name` in the log.
    var label: String?
    /// The login comes from the control socket, whose users can change all permissions anyway.
    var isAdministrator: Bool = false
    var scopes: Set<ConsoleScope> = []
    /// The topics of the `publish` scope.
    var publishFilters: [[UInt8]] = []

    var author: String? { self.name.map { name in self.label.map { "\(name) (\($0))" } ?? name } }

    func mayPublish(to topic: String) -> Bool {
        let bytes = [UInt8](topic.utf8)
        return self.permission == .operate
            || self.publishFilters.contains { FilterRelation.intersection($0, bytes) == bytes }
    }
}
