import ArgumentParser
import DunlinControl

/// `node console`: prints a login link for the web console.
struct ConsoleCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "console",
        abstract: "Print a one-time login link for the web console.",
        discussion: """
            The link is valid for five minutes. To open it on another computer, forward the console port, for example: \
            ssh -L 7948:127.0.0.1:7948 HOST.
            """
    )

    @OptionGroup var options: NodeCommandOptions

    func run() throws {
        let response = try self.options.send(ConsoleLinkRequest())
        try self.options.show(response, text: response.address + "\n")
    }
}
