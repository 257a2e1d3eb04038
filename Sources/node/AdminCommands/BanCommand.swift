import ArgumentParser
import Dunlin

/// `node ban`: client IDs, users and addresses that no node accepts.
struct BanCommand: ParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "ban",
        abstract: "Ban client IDs, users or addresses from the whole cluster.",
        discussion: NodeCommandOptions.changeHelp,
        subcommands: [Add.self, Delete.self, List.self]
    )

    struct Target: ParsableArguments {
        @Argument(help: "The kind of value.")
        var kind: BanKind

        @Argument(help: "A client ID, a user name, or an IP address or CIDR range.")
        var value: String

        var text: String { "\(self.kind.rawValue) \(self.value)" }
    }

    struct Add: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "add",
            abstract: "Disconnect the matching clients and refuse their connections."
        )

        @OptionGroup var target: Target

        @Option(
            name: .customLong("for"),
            help: ArgumentHelp("Duration of the ban. (default: until it is deleted)", valueName: "seconds"),
            transform: Number.seconds(1...Int(clamping: UInt32.max))
        )
        var seconds: Int?

        @Option(help: ArgumentHelp("A note to show in the list of bans.", valueName: "text"))
        var reason: String?

        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            let duration: String = self.seconds.map { " for \($0) s" } ?? ""
            try self.options.submit(
                .addBan(kind: self.target.kind, value: self.target.value, seconds: self.seconds, reason: self.reason),
                summary: "Banned \(self.target.text)\(duration)."
            )
        }
    }

    struct Delete: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "delete",
            abstract: "Lift a ban."
        )

        @OptionGroup var target: Target
        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            try self.options.submit(
                .deleteBan(kind: self.target.kind, value: self.target.value),
                summary: "Lifted the ban on \(self.target.text)."
            )
        }
    }

    struct List: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "list",
            abstract: "List the bans in force."
        )

        @OptionGroup var options: NodeCommandOptions

        func run() throws { try self.options.list(ListedBan.self) }
    }
}

extension BanKind: ExpressibleByArgument {}
