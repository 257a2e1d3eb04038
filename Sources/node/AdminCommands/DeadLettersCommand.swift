import ArgumentParser
import DunlinControl
import NIOCore

/// `node dead-letters`: the queued messages that a bridge could not forward.
struct DeadLettersCommand: ParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "dead-letters",
        abstract: "List, retry or purge the messages that a bridge has rejected.",
        subcommands: [List.self, Retry.self, Purge.self]
    )

    struct Target: ParsableArguments {
        @Argument(help: "Name of the bridge, as listed by the bridges command.")
        var bridge: String

        @OptionGroup var options: NodeCommandOptions

        func send(
            _ action: DeadLettersRequest.Action,
            limit: Int = DeadLettersRequest.limitDefault
        ) throws -> DeadLettersRequest.Response {
            try self.options.send(
                DeadLettersRequest(bridge: self.bridge, action: action, limit: limit),
                within: .seconds(30)
            )
        }

        func run(_ action: DeadLettersRequest.Action, limit: Int = DeadLettersRequest.limitDefault) throws {
            let response: DeadLettersRequest.Response = try self.send(action, limit: limit)
            try self.options.show(response, text: response.text(after: action))
        }
    }

    struct List: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "list",
            abstract: "Show the oldest dead letters and why they were rejected."
        )

        @OptionGroup var target: Target

        @Option(help: ArgumentHelp("Maximum number of messages to show, up to 500.", valueName: "count"))
        var limit: Int = DeadLettersRequest.limitDefault

        func run() throws { try self.target.run(.list, limit: self.limit) }
    }

    struct Retry: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "retry",
            abstract: "Move the dead letters to the end of the bridge's queue."
        )

        @OptionGroup var target: Target

        func run() throws { try self.target.run(.retry) }
    }

    struct Purge: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "purge",
            abstract: "Delete the dead letters."
        )

        @OptionGroup var target: Target
        @OptionGroup var confirmation: Confirmation

        func run() throws {
            let count: Int = try self.target.send(.list, limit: 1).count
            if count > 0 { try self.confirmation.require("Delete the bridge's dead letters (\(count))?") }
            try self.target.run(.purge)
        }
    }
}
