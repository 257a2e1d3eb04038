import ArgumentParser
import Dunlin
import DunlinControl
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node switchover`: moves the virtual address and its clients to the partner, and reports which clients return.
struct SwitchoverCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "switchover",
        abstract: "Move the virtual address and its clients to the other gateway.",
        discussion: """
            Run this command on the gateway that holds the address. Exit status: 0 if all clients have returned and \
            subscribed again, and otherwise 1.
            """
    )

    @OptionGroup var options: NodeCommandOptions

    @Option(
        help: ArgumentHelp("How long to wait for the clients to return.", valueName: "seconds"),
        transform: Number.seconds(1...3600)
    )
    var wait: Int = 30

    @Flag(help: "Do not ask for confirmation.")
    var yes: Bool = false

    func run() throws {
        let plan = try self.options.send(SwitchoverRequest(.plan))
        let action = "\(plan.address) from \(plan.node.escaped) to \(plan.partner.escaped)"
        if !self.yes, isatty(STDIN_FILENO) == 1 {
            Output.write("Move \(action), and disconnect \(plan.clients.count) clients? [y/N] ", to: STDERR_FILENO)
            guard ["y", "yes"].contains(readLine()?.lowercased()) else {
                try NodeCommandOptions.fail("nothing was moved")
            }
        }
        self.progress("Moving \(action).")
        let moved = try self.options.send(SwitchoverRequest(.move), within: .seconds(20))
        let start = NIODeadline.now() - .milliseconds(Int64(moved.elapsedMilliseconds))
        self.progress("\(moved.partner.escaped) holds the address. Waiting for \(moved.clients.count) clients.")
        var report = SwitchoverReport(moved)
        var shown = (count: 0, at: start)
        while !report.isComplete, .now() < start + .seconds(Int64(self.wait)) {
            usleep(250_000)
            let connected = try self.options.send(SwitchoverRequest(.observe)).clients
            report.observe(connected, elapsedMilliseconds: Int((NIODeadline.now() - start).nanoseconds / 1_000_000))
            guard !report.isComplete, report.returnedCount != shown.count, .now() > shown.at + .seconds(1) else {
                continue
            }
            shown = (report.returnedCount, .now())
            self.progress("\(shown.count) so far.")
        }
        try self.options.show(report, text: report.text)
        guard report.isComplete else { throw ExitCode.failure }
    }

    private func progress(_ line: String) { Output.write(line + "\n", to: STDERR_FILENO) }
}
