import ArgumentParser
import DunlinClientCommands
import DunlinControl
import NIOCore
import Support

/// `node queue`: the queued and in-flight messages of a client, bridge or share group.
struct QueueCommand: ParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "queue",
        abstract: "Show or purge the queue of a client, bridge or share group.",
        subcommands: [Show.self, Purge.self]
    )

    struct Selection: ParsableArguments {
        @Argument(
            help: ArgumentHelp(
                "A client ID, '$bridge/NAME', '$share/GROUP' or '$share/GROUP/FILTER'.",
                valueName: "client"
            )
        )
        var queue: String

        @Option(help: ArgumentHelp("Select only the messages whose topics match this filter.", valueName: "filter"))
        var topic: String?

        @Option(
            help: ArgumentHelp(
                "Select only the messages that were queued longer ago, such as 90s, 15m, 12h or 7d.",
                valueName: "time"
            ),
            transform: Selection.seconds
        )
        var olderThan: Int?

        @OptionGroup var options: NodeCommandOptions

        /// Repeats the request until it is complete, or `limit` messages are listed.
        func fetch(purges: Bool, limit: Int) throws -> QueueRequest.Response {
            var request = QueueRequest(
                queue: self.queue,
                purges: purges,
                topic: self.topic,
                olderThanSeconds: self.olderThan
            )
            request.limit = min(limit, QueueRequest.limits.upperBound)
            var response: QueueRequest.Response = try self.options.send(request, within: .seconds(60))
            while response.next != nil, response.items.count < limit {
                request.after = response.next
                request.limit = min(limit - response.items.count, QueueRequest.limits.upperBound)
                response.append(try self.options.send(request, within: .seconds(60)))
            }
            return response
        }

        @Sendable static func seconds(_ text: String) throws -> Int {
            guard let seconds: Int = TimeValue.seconds(text), QueueRequest.ages.contains(seconds)
            else { throw ValidationError("expected a time such as 90s, 15m, 12h or 7d") }
            return seconds
        }
    }

    struct Show: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "show",
            abstract: "List in-flight and queued messages, the oldest first."
        )

        @OptionGroup var selection: Selection

        @Option(help: ArgumentHelp("Maximum number of messages to show.", valueName: "count"))
        var limit: Int = QueueRequest.limitDefault

        func validate() throws {
            guard self.limit > 0 else { throw ValidationError("'--limit' must be at least 1") }
        }

        func run() throws {
            let response: QueueRequest.Response = try self.selection.fetch(purges: false, limit: self.limit)
            let table: String =
                response.items.isEmpty ? "" : TextTable.render([response.heading] + response.rows) + "\n"
            let more: String =
                response.next != nil && response.items.count < response.count ?? 0 ? " Raise --limit to see more." : ""
            let summary: String =
                "Showing \(response.items.count) of \(counted(response.count ?? 0, "message")).\(more)\n"
            try self.selection.options.show(response, text: table + summary + response.warnings)
        }
    }

    struct Purge: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "purge",
            abstract: "Delete in-flight and queued messages, and keep the subscriptions.",
            discussion:
                "Messages in flight to a connected client are kept. Exit status: 2 if a node may hold more messages."
        )

        @OptionGroup var selection: Selection
        @OptionGroup var confirmation: Confirmation

        func run() throws {
            if !self.confirmation.yes {
                let first: QueueRequest.Response = try self.selection.fetch(purges: false, limit: 1)
                let which: String =
                    self.selection.topic == nil && self.selection.olderThan == nil ? "all" : "the matching ones of"
                let prompt: String =
                    "Delete \(which) \(counted(first.count ?? 0, "message")) of \(first.queue.logged)?"
                if !first.items.isEmpty {
                    try self.confirmation.require(prompt)
                } else {
                    return try self.report(first)
                }
            }
            try self.report(try self.selection.fetch(purges: true, limit: 1))
        }

        private func report(_ response: QueueRequest.Response) throws {
            let kept: String =
                response.kept == 0
                ? ""
                : "Kept \(counted(response.kept, "message")) in flight. To delete those too, purge while the client is offline.\n"
            try self.selection.options.show(
                response,
                text: "Deleted \(counted(response.deleted, "message")).\n\(kept)\(response.warnings)"
            )
            if !response.nodes.isEmpty { throw ExitCode(2) }
        }
    }
}

/// The count followed by the noun, which gets an "s" unless the count is 1.
func counted(_ count: Int, _ noun: String) -> String { "\(count) \(noun)\(count == 1 ? "" : "s")" }
