import Dunlin
import Support

/// What an import did, or would do in a dry run. It contains no password hashes.
struct ImportReport: Encodable {
    struct Role: Encodable {
        var name: String
        var read: [String]
        var write: [String]
        var deny: [String]
    }

    private enum CodingKeys: String, CodingKey {
        case node, users, roles, rules, warnings, errors, pending
        case isDryRun = "dry_run"
        case skippedUsers = "skipped_users"
        case skippedRoles = "skipped_roles"
    }

    private static let namesShownMax: Int = 20

    /// Nil if no node has responded.
    var node: String?
    let isDryRun: Bool
    var users: [String] = []
    var roles: [String] = []
    var skippedUsers: [String] = []
    var skippedRoles: [String] = []
    /// All roles as converted from the file, including skipped ones.
    let rules: [Role]
    var warnings: [String]
    var errors: [String] = []
    var pending: [String] = []

    init(_ plan: ImportPlan, isDryRun: Bool) {
        var seen: Set<UserName> = []
        self.isDryRun = isDryRun
        self.rules = plan.roles.map {
            Role(name: $0.name, read: $0.role.read, write: $0.role.write, deny: $0.role.deny)
        }
        self.warnings = plan.notes.filter { seen.insert(UserName($0)).inserted }
    }

    /// Everything except errors and pending members, which go to standard error.
    var text: String {
        var lines: [String] = []
        for role in self.rules where self.isDryRun {
            lines.append("role \(role.name.escaped)")
            for (label, filters) in [("read ", role.read), ("write", role.write), ("deny ", role.deny)] {
                lines += filters.map { "  \(label) \($0.escaped)" }
            }
        }
        lines += self.warnings.map { "Warning: \($0)" }
        for (noun, names) in [("role", self.skippedRoles), ("user", self.skippedUsers)] where !names.isEmpty {
            lines.append("Skipped \(Self.count(names, noun)) that the directory has or once had: \(Self.list(names))")
        }
        let verb: String = self.isDryRun ? "Would import" : "Imported"
        lines.append("\(verb) \(Self.count(self.users, "user")) and \(Self.count(self.roles, "role")).")
        return lines.joined(separator: "\n") + "\n"
    }

    /// The first names, quoted and escaped.
    static func list(_ names: [String]) -> String {
        let shown: String = names.prefix(Self.namesShownMax).map { "'\($0.logged)'" }.joined(separator: ", ")
        return names.count > Self.namesShownMax ? "\(shown) and \(names.count - Self.namesShownMax) more" : shown
    }

    private static func count(_ names: [String], _ noun: String) -> String {
        "\(names.count) \(noun)\(names.count == 1 ? "" : "s")"
    }
}
