import ArgumentParser
import DunlinControl
import NIOCore

/// `node check`: checks that all members have the same data.
struct CheckCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "check",
        abstract: "Check that the cluster is consistent, and show alerts.",
        discussion:
            "Exit status: 0 if the cluster is consistent, 1 if members differ, are dead or do not respond, 2 if the check could not run."
    )

    private static let couldNotCheck = ExitCode(2)

    @OptionGroup var options: NodeCommandOptions

    @Flag(help: "Also exit with status 1 if there is an alert.")
    var strict: Bool = false

    func run() throws {
        let response: CheckRequest.Response
        do {
            response = try self.options.send(CheckRequest(standalone: true), within: .seconds(20))
        } catch is ExitCode {
            throw Self.couldNotCheck
        }
        try self.options.show(response, text: response.text)
        guard response.isEqual else { throw ExitCode.failure }
        if self.strict, response.alerts?.isEmpty == false { throw ExitCode.failure }
    }
}
