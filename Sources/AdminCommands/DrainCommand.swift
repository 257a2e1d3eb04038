import ArgumentParser
import DunlinControl

/// `node drain`: stop a node, its clients going to others.
struct DrainCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "drain",
        abstract: "Redirect a node's clients to other nodes, then stop it."
    )

    @OptionGroup var options: NodeCommandOptions

    func run() throws {
        let answer = try self.options.ask(DrainQuestion())
        try self.options.show(answer, text: answer.text)
    }
}
