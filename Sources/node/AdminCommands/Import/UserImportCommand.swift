import ArgumentParser
import Dunlin
import DunlinControl
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node user import`: copies users and roles from a file into the directory.
struct UserImportCommand: ParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "import",
        abstract: "Import a password file or mosquitto's dynamic-security.json.",
        discussion: """
            Names that the directory has or once had are skipped, so an interrupted import can be repeated. Imported \
            roles never allow more topics than mosquitto does; warnings show where they allow fewer.

            Exit status: 0 if every member has stored the import, 1 if some or all of the file could not be imported, \
            2 if some members are pending.
            """
    )

    @Argument(help: "The file to import.")
    var file: String

    @Flag(help: "Show the roles and warnings without changing anything.")
    var dryRun: Bool = false

    @Option(help: ArgumentHelp("An existing role to grant to every imported user. Repeatable.", valueName: "name"))
    var role: [String] = []

    @OptionGroup var options: NodeCommandOptions

    func run() throws { try self.run(Self.read(self.file)) }

    static func read(_ file: String) throws -> ImportPlan {
        do {
            return try ImportPlan.parse(FileText.decode(PathAccess.read(file)))
        } catch {
            try NodeCommandOptions.fail("cannot import \(file.escaped): \(plainDescription(of: error))")
        }
    }

    func run(_ plan: ImportPlan) throws {
        var plan: ImportPlan = plan
        for index in plan.users.indices { plan.users[index].user.roles += self.role }
        // If the node exits during the import, report the progress instead of exiting too.
        signal(SIGPIPE, SIG_IGN)
        var destination: DirectoryImporter.Destination = DirectoryImporter.Destination()
        do {
            destination = Self.destination(try NodeFinder(wanted: self.options.node).find())
        } catch {
            guard self.dryRun, self.options.node == nil else { try NodeCommandOptions.fail("\(error)") }
            plan.notes.append("no node was asked which names are taken; select a running node with --node")
        }
        let report: ImportReport = DirectoryImporter.run(plan, into: destination, isDryRun: self.dryRun)
        try self.options.show(report, text: report.text)
        guard !report.errors.isEmpty else { return try NodeCommandOptions.finish(pending: report.pending) }
        // Pending members are still named, but the exit status reports the errors.
        try? NodeCommandOptions.finish(pending: report.pending)
        try NodeCommandOptions.fail(report.errors.joined(separator: "\nError: "))
    }

    private static func destination(_ client: ControlClient) -> DirectoryImporter.Destination {
        let author: String = NodeCommandOptions.author
        return DirectoryImporter.Destination(
            send: { batch, isDryRun in
                let request = DirectoryChangeRequest(change: .importBatch(batch), author: author, isDryRun: isDryRun)
                return try client.send(request, within: DirectoryChangeRequest.timeout)
            },
            roles: {
                var roles: [ListedRole] = []
                var request: DirectoryListRequest = DirectoryListRequest(kind: .roles)
                repeat {
                    let page = try client.send(request, within: DirectoryChangeRequest.timeout)
                    roles += page.roles
                    request.after = page.next
                } while request.after != nil
                return roles
            }
        )
    }
}
