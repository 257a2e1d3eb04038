import ArgumentParser
import Dunlin
import DunlinControl
import Support

/// `node user`: the users of the cluster's directory.
struct UserCommand: ParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "user",
        abstract: "Manage the users of the whole cluster.",
        discussion: "The nodes must run with --users. \(NodeCommandOptions.changeHelp)",
        subcommands: [
            Add.self, Passwd.self, Disable.self, Enable.self, Delete.self, Grant.self, Revoke.self, List.self,
            UserImportCommand.self,
        ]
    )

    struct Add: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "add",
            abstract: "Add a user.",
            discussion: UserPasswordOptions.help
        )

        @Argument(help: "The user name.")
        var name: String?

        @Option(
            help: ArgumentHelp(
                "With --generate, add the users in this file instead, one name per line.",
                valueName: "file"
            )
        )
        var names: String?

        @Option(help: "Role to grant. Repeatable.")
        var role: [String] = []

        @Option(help: ArgumentHelp("Accept the user only with this client ID.", valueName: "id"))
        var clientId: String?

        @Flag(help: "Set no password, for a user who logs in with a certificate or token.")
        var noPassword: Bool = false

        @OptionGroup var password: UserPasswordOptions
        @OptionGroup var options: NodeCommandOptions

        func validate() throws {
            guard (self.name == nil) != (self.names == nil) else {
                throw ValidationError("give either a user name or '--names'")
            }
            guard self.names == nil || self.password.generate && self.clientId == nil else {
                throw ValidationError("'--names' needs '--generate', and cannot be used with '--client-id'")
            }
            guard !self.noPassword || !self.password.generate else {
                throw ValidationError("give either '--generate' or '--no-password'")
            }
            guard !self.noPassword || self.password.iterations == nil else {
                throw ValidationError("'--iterations' has no effect with '--no-password'")
            }
        }

        func run() throws {
            guard let name else { return try self.options.addUsers(namedIn: self.names ?? "", roles: self.role) }
            let login: GeneratedLogin? = self.password.generate ? GeneratedLogin(name: name) : nil
            let hash: String? =
                self.noPassword ? nil : try login?.hash ?? self.password.readHash(for: name, self.options)
            let user: DirectoryUser = DirectoryUser(passwordHash: hash, roles: self.role, clientID: self.clientId)
            if let login { return try self.options.submit(.addUser(name: name, user: user), for: login) }
            let note: String = self.role.isEmpty ? " without a role; use 'user grant' to give it access to topics" : ""
            try self.options.submit(.addUser(name: name, user: user), summary: "Added user \(name)\(note).")
        }
    }

    struct Passwd: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "passwd",
            abstract: "Change a user's password and disconnect its clients.",
            discussion: UserPasswordOptions.help
        )

        @Argument(help: "The user name.")
        var name: String

        @OptionGroup var password: UserPasswordOptions
        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            guard !self.password.generate else {
                let login = GeneratedLogin(name: self.name)
                return try self.options.submit(.setPassword(name: self.name, hash: login.hash), for: login)
            }
            let hash: String = try self.password.readHash(for: self.name, self.options)
            try self.options.submit(
                .setPassword(name: self.name, hash: hash),
                summary: "Changed the password of user \(self.name)."
            )
        }
    }

    struct Disable: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "disable",
            abstract: "Disconnect a user's clients and refuse its logins, keeping its sessions."
        )

        @Argument(help: "The user name.")
        var name: String

        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            try self.options.submit(
                .setDisabled(name: self.name, isDisabled: true),
                summary: "Disabled user \(self.name)."
            )
        }
    }

    struct Enable: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "enable",
            abstract: "Allow a disabled user to log in again."
        )

        @Argument(help: "The user name.")
        var name: String

        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            try self.options.submit(
                .setDisabled(name: self.name, isDisabled: false),
                summary: "Enabled user \(self.name)."
            )
        }
    }

    struct Delete: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "delete",
            abstract: "Delete a user, disconnect its clients and end its sessions."
        )

        @Argument(help: "The user name.")
        var name: String

        @OptionGroup var confirmation: Confirmation
        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            let loss: String = try self.options.confirmDeletion(ofUser: self.name, self.confirmation)
            try self.options.submit(.deleteUser(name: self.name), summary: "Deleted user \(self.name)\(loss).")
        }
    }

    struct Grant: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "grant",
            abstract: "Grant a role to a user."
        )

        @Argument(help: "The user name.")
        var name: String

        @Argument(help: "The role name.")
        var role: String

        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            try self.options.submit(
                .grant(name: self.name, role: self.role),
                summary: "Granted role \(self.role) to user \(self.name)."
            )
        }
    }

    struct Revoke: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "revoke",
            abstract: "Revoke a role from a user."
        )

        @Argument(help: "The user name.")
        var name: String

        @Argument(help: "The role name.")
        var role: String

        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            try self.options.submit(
                .revoke(name: self.name, role: self.role),
                summary: "Revoked role \(self.role) from user \(self.name)."
            )
        }
    }

    struct List: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "list",
            abstract: "List all users."
        )

        @OptionGroup var options: NodeCommandOptions

        func run() throws { try self.options.list(ListedUser.self) }
    }
}
