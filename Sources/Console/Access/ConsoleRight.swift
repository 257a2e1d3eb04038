import Protocol

/// What somebody may do beside asking the probes, which everybody may. Each right includes those before it.
enum ConsoleRight: String, CaseIterable, Comparable, Sendable {
    /// To read `/metrics`.
    case metrics
    /// To see figures, and the names of nodes, clients, users and topics.
    case view
    /// To see messages too, to disconnect clients and delete retained messages.
    case operate

    static func < (left: Self, right: Self) -> Bool { left.rank < right.rank }

    private var rank: Int { Self.allCases.firstIndex(of: self) ?? 0 }
}

/// A part of the `operate` permission, for a script's token.
enum ConsoleScope: String, CaseIterable, Sendable {
    case publish, disconnect, bans, users
}

/// Who has sent a request.
struct Visitor: Equatable, Sendable {
    var right: ConsoleRight
    /// For the log; nil for somebody who need not say who he is.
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
        return self.right == .operate
            || self.publishFilters.contains { FilterRelation.intersection($0, bytes) == bytes }
    }
}
