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
    var sort = ClientsRequest.Sort.received

    @Option(help: ArgumentHelp("Maximum number of clients to show.", valueName: "count"))
    var limit = 20

    @Option(help: ArgumentHelp("Refresh interval.", valueName: "seconds"))
    var every = Seconds(2)

    @OptionGroup var options: NodeCommandOptions

    func validate() throws {
        guard ClientsRequest.limits.contains(self.limit) else {
            throw ValidationError(
                "'--limit' must be from \(ClientsRequest.limits.lowerBound) to \(ClientsRequest.limits.upperBound)"
            )
        }
        guard (1...3600).contains(self.every.value) else {
            throw ValidationError("'--every' must be from 1 to 3600 seconds")
        }
    }

    func run() throws {
        let request = ClientsRequest(state: .connected, limit: self.limit, sort: self.sort)
        guard !self.options.json, isatty(STDOUT_FILENO) == 1 else {
            let response = try self.options.send(request, within: .seconds(60))
            return try self.options.show(response, text: response.trafficTable)
        }
        while true {
            let response = try self.options.send(request, within: .seconds(60))
            Output.write(Self.clear + response.trafficTable, to: STDOUT_FILENO)
            sleep(UInt32(self.every.value))
        }
    }
}

extension ClientsRequest.Sort: ExpressibleByArgument {}
