import ArgumentParser
import DunlinControl

/// `node token`: prints an HTTP API token for a user of the control socket.
struct TokenCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "token",
        abstract: "Print a temporary token for the HTTP API.",
        discussion: "The token is valid for 12 hours or until the node stops."
    )

    @OptionGroup var options: NodeCommandOptions

    func run() throws {
        let response = try self.options.send(TokenRequest(author: NodeCommandOptions.account))
        try self.options.show(response, text: response.token + "\n")
    }
}
