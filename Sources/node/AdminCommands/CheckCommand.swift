import ArgumentParser
import DunlinControl
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node check`: checks that all members have the same data.
struct CheckCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "check",
        abstract: "Check that the cluster is consistent, and show alerts.",
        discussion:
            "Exit status: 0 if the cluster is consistent, 1 if members differ, are dead or do not respond, 2 if the check could not run."
    )

    private static let couldNotCheck = ExitCode(2)
    private static let pauseMicroseconds: UInt32 = 100_000

    @OptionGroup var options: NodeCommandOptions

    @Flag(help: "Also exit with status 1 if there is an alert.")
    var strict: Bool = false

    @Option(
        help: ArgumentHelp(
            "Wait up to this long for the node to start and join, and for the check to pass, with all replicas in sync.",
            valueName: "seconds"
        ),
        transform: Number.seconds(1...86_400)
    )
    var wait: Int?

    func run() throws {
        // If the node exits meanwhile, report an error instead of being killed by SIGPIPE.
        signal(SIGPIPE, SIG_IGN)
        let response: CheckRequest.Response
        do throws(ControlFailure) {
            response = try self.checkUntilPassed()
        } catch {
            Output.write("Error: \(error)\(error.description.hasSuffix("\n") ? "" : "\n")", to: STDERR_FILENO)
            throw Self.couldNotCheck
        }
        try self.options.show(response, text: response.text)
        if self.wait != nil, response.isJoining == true {
            try NodeCommandOptions.fail("\(response.node.escaped) has not joined its cluster; see its log")
        }
        guard self.passes(response) else { throw ExitCode.failure }
    }

    private func passes(_ response: CheckRequest.Response) -> Bool {
        if self.wait != nil, response.isJoining == true { return false }
        return response.isEqual && !(self.strict && response.alerts?.isEmpty == false)
    }

    /// Repeats the check until it passes or `--wait` has elapsed, and returns the last outcome.
    private func checkUntilPassed() throws(ControlFailure) -> CheckRequest.Response {
        let deadline = NIODeadline.now() + .seconds(Int64(self.wait ?? 0))
        while true {
            do throws(ControlFailure) {
                let client = try NodeFinder(wanted: self.options.node).find()
                let response = try client.send(CheckRequest(standalone: true), within: .seconds(20))
                if self.passes(response) || .now() >= deadline { return response }
            } catch {
                if error.isPermanent || .now() >= deadline { throw error }
            }
            usleep(Self.pauseMicroseconds)
        }
    }
}
