import ArgumentParser
import DunlinControl
import NIOCore
import Support

/// `node forget`: removes a host that will not return.
struct ForgetCommand: ParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "forget",
        abstract: "Remove a dead or stopped member that will not return.",
        discussion: """
            Run this command on any node. All reachable nodes remove the member, publish its clients' postponed wills \
            and discard the backlog they hold for it. Sessions that another node has adopted stay on that node.

            Exit status: 0 if all live nodes removed the member, 1 if the request was refused or a node did not \
            confirm it.
            """
    )

    @Argument(help: "Name of the member to remove, as listed by the members command.")
    var name: String

    @OptionGroup var confirmation: Confirmation
    @OptionGroup var options: NodeCommandOptions

    func run() throws {
        var warning: String = ""
        let count: Int = try self.options.send(BacklogRequest(name: self.name), within: .seconds(30)).messages
        if count > 0 {
            warning =
                "Sessions that only \(self.name.escaped) has lose their part of \(counted(count, "queued message")).\n"
            try self.confirmation.require("\(warning)Forget it?")
        }
        let response: ForgetRequest.Response = try self.options.send(
            ForgetRequest(name: self.name),
            within: .seconds(30)
        )
        try self.options.show(response, text: response.text + warning)
        if let failure: String = response.failure { try NodeCommandOptions.fail(failure) }
    }
}
