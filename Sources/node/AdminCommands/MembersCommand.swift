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
        let response = try self.options.send(MembersRequest())
        try self.options.show(response, text: response.table)
    }
}
