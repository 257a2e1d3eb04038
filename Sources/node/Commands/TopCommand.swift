import ArgumentParser
import DunlinControl
import NIOCore

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node top`: which clients send and get most.
struct TopCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "top",
        abstract: "Show the busiest clients of a running node, again and again until Ctrl-C.",
        discussion: """
            If the output is no terminal, or with --json, there is one table, with the rates since the last look at the node or \
            since the clients connected.
            """
    )

    /// From the beginning of the screen, which is cleared.
    private static let clear = "\u{1B}[H\u{1B}[J"

    @Option(help: "By what clients are compared: bytes that they send or get, messages that wait, or messages dropped.")
    var sort = ClientsQuestion.Sort.received

    @Option(help: ArgumentHelp("How many clients.", valueName: "count"))
    var limit = 20

    @Option(help: ArgumentHelp("How often to look, in seconds.", valueName: "seconds"))
    var every = 2

    @OptionGroup var options: NodeCommandOptions

    func validate() throws {
        guard ClientsQuestion.limits.contains(self.limit) else {
            throw ValidationError(
                "'--limit' is from \(ClientsQuestion.limits.lowerBound) to \(ClientsQuestion.limits.upperBound)"
            )
        }
        guard (1...3600).contains(self.every) else { throw ValidationError("'--every' is from 1 to 3600 seconds") }
    }

    func run() throws {
        let question = ClientsQuestion(state: .connected, limit: self.limit, sort: self.sort)
        guard !self.options.json, isatty(STDOUT_FILENO) == 1 else {
            let answer = try self.options.ask(question, within: .seconds(60))
            return try self.options.show(answer, text: answer.trafficTable)
        }
        while true {
            let answer = try self.options.ask(question, within: .seconds(60))
            Output.write(Self.clear + answer.trafficTable, to: STDOUT_FILENO)
            sleep(UInt32(self.every))
        }
    }
}

extension ClientsQuestion.Sort: ExpressibleByArgument {}
