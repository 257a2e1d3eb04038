import ArgumentParser
import DunlinControl
import NIOCore

/// `node dismiss`: clears alerts about lost or corrupt data.
struct DismissCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "dismiss",
        abstract: "Dismiss alerts about lost or corrupt data.",
        discussion: """
            These alerts last until they are dismissed. The command applies to all reachable nodes.

            Exit status: 0 on success, 1 if a node refused the request or did not confirm it.
            """
    )

    @Argument(help: "Dismiss only alerts of this kind, such as messages_dropped.")
    var kind: String?

    @Option(help: ArgumentHelp("Dismiss only alerts about this client or bridge.", valueName: "name"))
    var subject: String?

    @OptionGroup var options: NodeCommandOptions

    func run() throws {
        let request = DismissRequest(kind: self.kind, subject: self.subject)
        let response: DismissRequest.Response = try self.options.send(request, within: .seconds(20))
        try self.options.show(response, text: response.text)
        if !response.problems.isEmpty { try NodeCommandOptions.fail(response.problems.joined(separator: "; ")) }
    }
}
