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
        func ask(purges: Bool, limit: Int) throws -> QueueQuestion.Answer {
            var question = QueueQuestion(
                queue: self.queue,
                purges: purges,
                topic: self.topic,
                olderThanSeconds: self.olderThan
            )
            question.limit = min(limit, QueueQuestion.limits.upperBound)
            var answer: QueueQuestion.Answer = try self.options.ask(question, within: .seconds(60))
            while answer.next != nil, answer.items.count < limit {
                question.after = answer.next
                question.limit = min(limit - answer.items.count, QueueQuestion.limits.upperBound)
                answer.append(try self.options.ask(question, within: .seconds(60)))
            }
            return answer
        }

        @Sendable static func seconds(_ text: String) throws -> Int {
            guard let seconds: Int = TimeValue.seconds(text), QueueQuestion.ages.contains(seconds)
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
        var limit: Int = QueueQuestion.limitDefault

        func validate() throws {
            guard self.limit > 0 else { throw ValidationError("'--limit' must be at least 1") }
        }

        func run() throws {
            let answer: QueueQuestion.Answer = try self.selection.ask(purges: false, limit: self.limit)
            let table: String = answer.items.isEmpty ? "" : TextTable.render([answer.heading] + answer.rows) + "\n"
            let more: String =
                answer.next != nil && answer.items.count < answer.count ?? 0 ? " Raise --limit to see more." : ""
            let summary: String = "Showing \(answer.items.count) of \(counted(answer.count ?? 0, "message")).\(more)\n"
            try self.selection.options.show(answer, text: table + summary + answer.warnings)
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
                let first: QueueQuestion.Answer = try self.selection.ask(purges: false, limit: 1)
                let which: String =
                    self.selection.topic == nil && self.selection.olderThan == nil ? "all" : "the matching ones of"
                let question: String =
                    "Delete \(which) \(counted(first.count ?? 0, "message")) of \(first.queue.logged)?"
                if !first.items.isEmpty {
                    try self.confirmation.require(question)
                } else {
                    return try self.report(first)
                }
            }
            try self.report(try self.selection.ask(purges: true, limit: 1))
        }

        private func report(_ answer: QueueQuestion.Answer) throws {
            let kept: String =
                answer.kept == 0
                ? ""
                : "Kept \(counted(answer.kept, "message")) in flight. To delete those too, purge while the client is offline.\n"
            try self.selection.options.show(
                answer,
                text: "Deleted \(counted(answer.deleted, "message")).\n\(kept)\(answer.warnings)"
            )
            if !answer.nodes.isEmpty { throw ExitCode(2) }
        }
    }
}

/// The count followed by the noun, which gets an "s" unless the count is 1.
func counted(_ count: Int, _ noun: String) -> String { "\(count) \(noun)\(count == 1 ? "" : "s")" }
