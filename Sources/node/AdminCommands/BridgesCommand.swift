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
        let answer: BridgeListQuestion.Answer = try self.options.ask(BridgeListQuestion())
        try self.options.show(answer, text: answer.text)
    }
}
