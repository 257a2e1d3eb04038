import ArgumentParser
import Dispatch
import DunlinControl

/// `node drain`: stop a node, its clients going to others.
struct DrainCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "drain",
        abstract: "Redirect a node's clients to other nodes, then stop it."
    )

    @OptionGroup var options: NodeCommandOptions

    @Flag(help: "Do not wait until the node's persistent sessions have moved to other nodes.")
    var noWait: Bool = false

    func run() throws {
        // Earlier releases do not report the outcome. Other errors recur in the next request.
        let node = self.noWait ? nil : try? NodeFinder(wanted: self.options.node).find()
        let before = try? node?.ask(HandoverQuestion())
        let answer = try self.options.ask(DrainQuestion())
        try self.options.show(answer, text: answer.text)
        guard let node, var progress = before, progress.sessions > 0 else { return }
        while !progress.isOver {
            _ = DispatchSemaphore(value: 0).wait(timeout: .now() + .milliseconds(200))
            do throws(ControlFailure) {
                progress = try node.ask(HandoverQuestion())
            } catch {
                try NodeCommandOptions.fail(
                    "cannot tell whether all sessions have moved: \(error); keep the node's data directory"
                )
            }
        }
        // The last node of a cluster is expected to keep its sessions.
        guard progress.sessions > 0, answer.servers > 0 else { return }
        try NodeCommandOptions.fail(HandoverQuestion.failure(sessions: progress.sessions))
    }
}
