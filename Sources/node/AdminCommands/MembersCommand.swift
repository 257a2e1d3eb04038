import ArgumentParser
import DunlinControl

/// `node members`: lists the members of the cluster.
struct MembersCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "members",
        abstract: "List the members of the cluster."
    )

    @OptionGroup var options: NodeCommandOptions

    func run() throws {
        let answer = try self.options.ask(MembersQuestion())
        try self.options.show(answer, text: answer.table)
    }
}
