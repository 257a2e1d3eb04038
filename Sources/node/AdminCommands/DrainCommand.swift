import ArgumentParser
import Dispatch
import DunlinControl

/// `node drain`: redirects a node's clients to other nodes, and stops it.
struct DrainCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "drain",
        abstract: "Redirect a node's clients to other nodes, then stop it."
    )

    @OptionGroup var options: NodeCommandOptions

    @Flag(
        inversion: .prefixedNo,
        help: "Wait until the persistent sessions have moved (default, unless the drain is set to take over 30 s)."
    )
    var wait: Bool?

    private static let unaskedWaitSecondsMax: Int = 30

    func run() throws {
        // Errors are ignored here, because they recur in the drain request.
        let node = self.wait == false ? nil : try? NodeFinder(wanted: self.options.node).find()
        let before = try? node?.send(HandoverRequest())
        let response = try self.options.send(DrainRequest())
        try self.options.show(response, text: response.text)
        guard let node, var progress = before, progress.sessions > 0 else { return }
        guard self.wait ?? (progress.plannedSeconds <= Self.unaskedWaitSecondsMax) else { return }
        while !progress.isOver {
            _ = DispatchSemaphore(value: 0).wait(timeout: .now() + .milliseconds(200))
            do throws(ControlFailure) {
                progress = try node.send(HandoverRequest())
            } catch {
                try NodeCommandOptions.fail(
                    "cannot tell whether all sessions have moved: \(error); keep the node's data directory"
                )
            }
        }
        // The last node of a cluster is expected to keep its sessions.
        guard progress.sessions > 0, response.servers > 0 else { return }
        try NodeCommandOptions.fail(HandoverRequest.failure(sessions: progress.sessions))
    }
}
