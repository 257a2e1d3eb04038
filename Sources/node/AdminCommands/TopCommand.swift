import ArgumentParser
import DunlinClientCommands
import DunlinControl
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node top`: shows the clients with the most traffic.
struct TopCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "top",
        abstract: "Show a live table of a node's busiest clients.",
        discussion: """
            Refreshes until Ctrl-C. With --json, or if the output is not a terminal, prints one result and exits. Rates \
            are averaged since the previous query, or since the client connected.
            """
    )

    /// Moves the cursor home and clears the screen.
    private static let clear = "\u{1B}[H\u{1B}[J"

    @Option(help: "Sort by bytes received from or sent to the client, or by queued or dropped messages.")
    var sort = ClientsQuestion.Sort.received

    @Option(help: ArgumentHelp("Maximum number of clients to show.", valueName: "count"))
    var limit = 20

    @Option(help: ArgumentHelp("Refresh interval.", valueName: "seconds"))
    var every = Seconds(2)

    @OptionGroup var options: NodeCommandOptions

    func validate() throws {
        guard ClientsQuestion.limits.contains(self.limit) else {
            throw ValidationError(
                "'--limit' must be from \(ClientsQuestion.limits.lowerBound) to \(ClientsQuestion.limits.upperBound)"
            )
        }
        guard (1...3600).contains(self.every.value) else {
            throw ValidationError("'--every' must be from 1 to 3600 seconds")
        }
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
            sleep(UInt32(self.every.value))
        }
    }
}

extension ClientsQuestion.Sort: ExpressibleByArgument {}
