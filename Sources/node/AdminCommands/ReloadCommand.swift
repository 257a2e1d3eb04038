import ArgumentParser
import DunlinControl
import NIOCore
import Support

/// `node reload`: reloads the settings as SIGHUP does, and prints the result.
struct ReloadCommand: ParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "reload",
        abstract: "Apply an edited settings file without a restart.",
        discussion: """
            Applies logging, limits, rates, queue policies and bridges to one node, and reads its certificates, passwords, \
            ACLs and keys again. An invalid file changes nothing, and the exit status is 1.
            """
    )

    @OptionGroup var options: NodeCommandOptions

    func run() throws {
        let response: ReloadRequest.Response = try self.options.send(ReloadRequest(), within: .seconds(60))
        var text: String = ""
        var applied: [String] = response.applied
        for name in response.removed ?? [] {
            applied.removeAll { $0.hasPrefix("bridges.\(name).") }
            text += "Removed bridge \(name.escaped). Its queue is kept, but gets no new messages.\n"
        }
        if !applied.isEmpty { text += "Applied: \(applied.joined(separator: ", ").escaped)\n" }
        if !response.restart.isEmpty {
            text += "Restart required for: \(response.restart.joined(separator: ", ").escaped)\n"
        }
        if response.errors.isEmpty { text += Self.summary(response) + "\n" }
        try self.options.show(response, text: text)
        if !response.errors.isEmpty {
            try NodeCommandOptions.fail(response.errors.map(\.escaped).joined(separator: "\nError: "))
        }
    }

    private static func summary(_ response: ReloadRequest.Response) -> String {
        if !response.restart.isEmpty { return "Reloaded, but the node must be restarted to apply all changes." }
        if !response.applied.isEmpty { return "Reloaded. The changes are in effect." }
        return "Reloaded. No setting has changed; changes to dunlin.env, variables and flags need a restart."
    }
}
