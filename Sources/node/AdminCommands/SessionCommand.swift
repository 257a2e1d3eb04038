import ArgumentParser
import DunlinControl
import NIOCore
import Support

/// `node session`: acts on a client's session, at whichever node it is.
struct SessionCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "session",
        abstract: "Delete a client's session, or the queue of a removed bridge.",
        subcommands: [Delete.self]
    )

    struct Delete: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "delete",
            abstract: "Disconnect a client, and delete its subscriptions and queued messages.",
            discussion: "Exit status: 2 if a node that may have the session did not respond."
        )

        @Argument(help: "The client ID, or $bridge/NAME.")
        var id: String

        @OptionGroup var confirmation: Confirmation
        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            var answer: DeleteSessionQuestion.Answer = try self.ask(isDryRun: true)
            guard answer.sessions > 0 || !answer.nodes.isEmpty else {
                try NodeCommandOptions.fail(
                    "there is no session for '\(self.id.logged)'; give a client ID or $bridge/NAME"
                )
            }
            if answer.sessions > 0 {
                try self.confirmation.require("Delete \(answer.summary)?")
                answer = try self.ask(isDryRun: false)
            }
            try self.options.show(answer, text: "Deleted \(answer.summary).\n")
            if !answer.nodes.isEmpty { throw ExitCode(2) }
        }

        private func ask(isDryRun: Bool) throws -> DeleteSessionQuestion.Answer {
            try self.options.ask(DeleteSessionQuestion(id: self.id, isDryRun: isDryRun), within: .seconds(30))
        }
    }
}

extension DeleteSessionQuestion.Answer {
    var summary: String {
        let missing: String = self.nodes.map(\.name.escaped).joined(separator: ", ")
        return "\(counted(self.sessions, "session")) with \(counted(self.messages, "queued message"))"
            + (missing.isEmpty ? "" : " (no response from \(missing))")
    }
}
