import Dunlin
import DunlinControl
import Support

/// A user, role or ban as the `list` commands print it.
protocol DirectoryTableItem: Encodable {
    static var list: DirectoryListRequest.Kind { get }
    static var heading: [String] { get }
    static func items(in page: DirectoryListRequest.Response) -> [Self]

    /// Unescaped cells, which are empty where a value does not apply.
    var rows: [[String]] { get }
}

extension DirectoryTableItem {
    static func table(_ items: [Self]) -> String {
        var rows: [[String]] = [Self.heading]
        for item in items {
            for row in item.rows { rows.append(row.map { $0.isEmpty ? "-" : $0.escaped }) }
        }
        return TextTable.render(rows)
    }
}

extension ListedUser: DirectoryTableItem {
    static let list: DirectoryListRequest.Kind = .users
    static let heading: [String] = ["name", "state", "client id", "conflict", "roles"]
    static func items(in page: DirectoryListRequest.Response) -> [ListedUser] { page.users }

    var rows: [[String]] {
        let state: String = self.disabled ? "disabled" : "enabled"
        let roles: String = self.roles.joined(separator: ", ")
        return [[self.name, state, self.clientID ?? "", self.conflict ? "yes" : "no", roles]]
    }
}

extension ListedRole: DirectoryTableItem {
    static let list: DirectoryListRequest.Kind = .roles
    static let heading: [String] = ["name", "conflict", "rule", "filter"]
    static func items(in page: DirectoryListRequest.Response) -> [ListedRole] { page.roles }

    var rows: [[String]] {
        let conflict: String = self.conflict ? "yes" : "no"
        var rows: [[String]] = []
        for (rule, filters) in [("read", self.read), ("write", self.write), ("deny", self.deny)] {
            for filter in filters { rows.append([self.name, conflict, rule, filter]) }
        }
        return rows.isEmpty ? [[self.name, conflict, "", ""]] : rows
    }
}

extension ListedBan: DirectoryTableItem {
    static let list: DirectoryListRequest.Kind = .bans
    static let heading: [String] = ["kind", "value", "expires", "conflict", "reason"]
    static func items(in page: DirectoryListRequest.Response) -> [ListedBan] { page.bans }

    var rows: [[String]] {
        let expiry: String = self.seconds.map { "in \($0) s" } ?? "never"
        return [[self.kind.rawValue, self.value, expiry, self.conflict ? "yes" : "no", self.reason ?? ""]]
    }
}
