import ArgumentParser
import DunlinControl

/// `node bridges`: the state of the cluster's bridges.
struct BridgesCommand: ParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "bridges",
        abstract: "List the bridges to other brokers, with their queues and errors."
    )

    @OptionGroup var options: NodeCommandOptions

    func run() throws {
        let response: BridgeListRequest.Response = try self.options.send(BridgeListRequest())
        try self.options.show(response, text: response.text)
    }
}
