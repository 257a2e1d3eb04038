import ArgumentParser
import DunlinControl
import NIOCore

/// `node status`: the state of a node.
struct StatusCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "status",
        abstract: "Show a node's statistics and the state of its cluster links."
    )

    @OptionGroup var options: NodeCommandOptions

    @Flag(
        help:
            "Check readiness: exit with 0 if the node is ready for clients, otherwise print the reason and exit with 1. Times out after 2 s."
    )
    var ready = false

    /// The timeout of `--ready`. A health check must end before the next one begins.
    private static let readyTimeMax = TimeAmount.seconds(2)

    func run() throws {
        guard !self.ready else {
            let status = try self.options.send(StatusRequest(readiness: true), within: Self.readyTimeMax)
            let obstacles = Readiness.obstacles(status)
            guard obstacles.isEmpty else {
                try NodeCommandOptions.fail("\(status.node.name) is not ready: \(obstacles.joined(separator: "; "))")
            }
            return
        }
        let response = try self.options.send(StatusRequest())
        try self.options.show(response, text: response.text)
    }
}
