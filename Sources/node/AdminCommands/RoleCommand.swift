import ArgumentParser
import Dunlin

/// `node role`: named sets of topic permissions.
struct RoleCommand: ParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "role",
        abstract: "Manage the roles that give users access to topics.",
        discussion: "The nodes must run with --users. \(NodeCommandOptions.changeHelp)",
        subcommands: [Define.self, Delete.self, List.self]
    )

    struct Define: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "set",
            abstract: "Create a role, or replace all of its rules.",
            discussion: """
                In a filter, %u stands for the user name and %c for the client ID. The role named anonymous applies to \
                clients without credentials.
                """
        )

        @Argument(help: "The role name.")
        var name: String

        @Option(
            help: ArgumentHelp("Topics that the role may subscribe to and receive. Repeatable.", valueName: "filter")
        )
        var read: [String] = []

        @Option(help: ArgumentHelp("Topics that the role may publish to. Repeatable.", valueName: "filter"))
        var write: [String] = []

        @Option(help: ArgumentHelp("Topics to deny even if another rule allows them. Repeatable.", valueName: "filter"))
        var deny: [String] = []

        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            let role: DirectoryRole = DirectoryRole(read: self.read, write: self.write, deny: self.deny)
            try self.options.submit(.setRole(name: self.name, role: role), summary: "Set role \(self.name).")
        }
    }

    struct Delete: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "delete",
            abstract: "Delete a role that no user has."
        )

        @Argument(help: "The role name.")
        var name: String

        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            try self.options.submit(.deleteRole(name: self.name), summary: "Deleted role \(self.name).")
        }
    }

    struct List: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "list",
            abstract: "List all roles with their rules."
        )

        @OptionGroup var options: NodeCommandOptions

        func run() throws { try self.options.list(ListedRole.self) }
    }
}
