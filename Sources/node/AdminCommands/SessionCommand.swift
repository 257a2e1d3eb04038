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
            var response: DeleteSessionRequest.Response = try self.send(isDryRun: true)
            guard response.sessions > 0 || !response.nodes.isEmpty else {
                try NodeCommandOptions.fail(
                    "there is no session for '\(self.id.logged)'; give a client ID or $bridge/NAME"
                )
            }
            if response.sessions > 0 {
                try self.confirmation.require("Delete \(response.summary)?")
                response = try self.send(isDryRun: false)
            }
            try self.options.show(response, text: "Deleted \(response.summary).\n")
            if !response.nodes.isEmpty { throw ExitCode(2) }
        }

        private func send(isDryRun: Bool) throws -> DeleteSessionRequest.Response {
            try self.options.send(DeleteSessionRequest(id: self.id, isDryRun: isDryRun), within: .seconds(30))
        }
    }
}

extension DeleteSessionRequest.Response {
    var summary: String {
        let missing: String = self.nodes.map(\.name.escaped).joined(separator: ", ")
        return "\(counted(self.sessions, "session")) with \(counted(self.messages, "queued message"))"
            + (missing.isEmpty ? "" : " (no response from \(missing))")
    }
}
