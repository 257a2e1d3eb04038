import Dunlin
import DunlinControl
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Sends an import to a node in batches.
///
/// Roles are sent first and each user is written atomically, so an interrupted import never leaves a user without a
/// role's denials.
struct DirectoryImporter {
    /// The node that receives the import. The default acts as an empty directory that stores nothing, for a dry run
    /// without a node.
    struct Destination {
        var send: (DirectoryImport, _ isDryRun: Bool) throws -> DirectoryChangeRequest.Response? = { _, _ in nil }
        var roles: () throws -> [ListedRole] = { [] }
    }

    private static let batchBytesMax: Int = ControlMessage.requestBytesMax / 2

    private let destination: Destination
    private var report: ImportReport
    private var unrestricted: Int = 0

    static func run(_ plan: ImportPlan, into destination: Destination, isDryRun: Bool) -> ImportReport {
        var importer = DirectoryImporter(destination: destination, report: ImportReport(plan, isDryRun: isDryRun))
        do {
            let unusable: Set<UserName> = try importer.importRoles(plan.roles)
            try importer.importUsers(plan.users, unusableRoles: unusable)
        } catch {
            importer.report.errors.append("\(error)")
            if !isDryRun, !importer.report.users.isEmpty || !importer.report.roles.isEmpty {
                importer.report.errors.append("the import is incomplete; run the command again to continue")
            }
        }
        importer.warnAboutMissingRoles(plan)
        return importer.report
    }

    private mutating func warnAboutMissingRoles(_ plan: ImportPlan) {
        guard plan.users.contains(where: { $0.user.roles.isEmpty }) else { return }
        if self.unrestricted > 0 {
            self.report.warnings.append(
                """
                users of the node's password file may use all topics, as role \
                '\(DirectoryRole.unrestrictedName)', until \(ProgramName.current) user grant gives them another role
                """
            )
        }
        guard self.report.users.count > self.unrestricted else { return }
        self.report.warnings.append(
            """
            users get no roles, so they can use only topics that an ACL file allows; use --role or \
            \(ProgramName.current) user grant
            """
        )
    }

    /// - Returns: the roles whose rules differ from those in the file after the import.
    private mutating func importRoles(_ roles: [DirectoryImport.Role]) throws -> Set<UserName> {
        var unusable: Set<UserName> = []
        var valid: [DirectoryImport.Role] = []
        var scratch: Directory = Directory()
        var generator: SystemRandomNumberGenerator = SystemRandomNumberGenerator()
        for entry in roles {
            do {
                _ = try scratch.apply(.setRole(name: entry.name, role: entry.role), now: 0, using: &generator)
                valid.append(entry)
            } catch {
                unusable.insert(UserName(entry.name))
                self.report.errors.append("cannot import role '\(entry.name.logged)': \(error)")
            }
        }
        var held: [DirectoryImport.Role] = []
        for batch in try Self.batches(valid) {
            let skipped: Set<DirectoryKey> = try self.send(
                DirectoryImport(roles: batch),
                isDryRun: self.report.isDryRun
            )
            self.report.roles += batch.map(\.name).filter { !skipped.contains(.role($0)) }
            held += batch.filter { skipped.contains(.role($0.name)) }
        }
        guard !held.isEmpty else { return unusable }
        self.report.skippedRoles = held.map(\.name)
        var existing: [UserName: DirectoryRole] = [:]
        for role in try self.destination.roles() where !role.conflict {
            existing[UserName(role.name)] = DirectoryRole(read: role.read, write: role.write, deny: role.deny)
        }
        for entry in held where existing[UserName(entry.name)] != entry.role {
            unusable.insert(UserName(entry.name))
            self.report.warnings.append(
                "role '\(entry.name.logged)': it was deleted or has other rules in the directory"
            )
        }
        return unusable
    }

    private mutating func importUsers(_ users: [DirectoryImport.User], unusableRoles: Set<UserName>) throws {
        var ready: [DirectoryImport.User] = []
        var blocked: [DirectoryImport.User] = []
        for entry in users {
            do {
                try DirectoryChange.addUser(name: entry.name, user: entry.user).validate()
            } catch {
                self.report.errors.append("cannot import user '\(entry.name.logged)': \(error)")
                continue
            }
            // A dry run only asks whether the name is free, because the user's roles may not exist yet.
            let probe: DirectoryImport.User = DirectoryImport.User(name: entry.name, user: DirectoryUser())
            if entry.user.roles.contains(where: { unusableRoles.contains(UserName($0)) }) {
                blocked.append(probe)
            } else {
                ready.append(self.report.isDryRun && !entry.user.roles.isEmpty ? probe : entry)
            }
        }
        for batch in try Self.batches(ready) {
            let added: [String] = try self.sendUsers(batch, isDryRun: self.report.isDryRun)
            self.report.users += added
        }
        var missing: [String] = []
        for batch in try Self.batches(blocked) { missing += try self.sendUsers(batch, isDryRun: true) }
        guard !missing.isEmpty else { return }
        self.report.errors.append(
            """
            cannot import users whose roles differ from those in the file: \(ImportReport.list(missing)); rename the \
            roles in the file, or use \(ProgramName.current) role set to give them the rules that --dry-run shows
            """
        )
    }

    /// - Returns: the names that were free.
    private mutating func sendUsers(_ batch: [DirectoryImport.User], isDryRun: Bool) throws -> [String] {
        let skipped: Set<DirectoryKey> = try self.send(DirectoryImport(users: batch), isDryRun: isDryRun)
        let names: [String] = batch.map(\.name)
        self.report.skippedUsers += names.filter { skipped.contains(.user($0)) }
        return names.filter { !skipped.contains(.user($0)) }
    }

    /// - Returns: the keys that the node skipped.
    private mutating func send(_ batch: DirectoryImport, isDryRun: Bool) throws -> Set<DirectoryKey> {
        guard let response: DirectoryChangeRequest.Response = try self.destination.send(batch, isDryRun) else {
            return []
        }
        self.report.node = response.node
        if let refusal: DirectoryRefusal = response.refusal { throw refusal }
        self.unrestricted += response.unrestricted ?? 0
        // Only the latest list of pending members matters, because a member that confirms a batch has the earlier ones
        // too.
        if !isDryRun { self.report.pending = response.pending }
        return Set(response.skipped)
    }

    private static func batches<Entry: Encodable>(_ entries: [Entry]) throws -> [[Entry]] {
        let encoder: JSONEncoder = JSONEncoder()
        var batches: [[Entry]] = []
        var room: Int = 0
        for entry in entries {
            let bytes: Int = try encoder.encode(entry).count + 1
            if bytes > room {
                batches.append([])
                room = Self.batchBytesMax
            }
            batches[batches.count - 1].append(entry)
            room -= bytes
        }
        return batches
    }
}
