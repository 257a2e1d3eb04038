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
        let answer: ReloadQuestion.Answer = try self.options.ask(ReloadQuestion(), within: .seconds(60))
        var text: String = ""
        var applied: [String] = answer.applied
        for name in answer.removed ?? [] {
            applied.removeAll { $0.hasPrefix("bridges.\(name).") }
            text += "Removed bridge \(name.escaped). Its queue is kept, but gets no new messages.\n"
        }
        if !applied.isEmpty { text += "Applied: \(applied.joined(separator: ", ").escaped)\n" }
        if !answer.restart.isEmpty {
            text += "Restart required for: \(answer.restart.joined(separator: ", ").escaped)\n"
        }
        if answer.errors.isEmpty { text += Self.verdict(answer) + "\n" }
        try self.options.show(answer, text: text)
        if !answer.errors.isEmpty {
            try NodeCommandOptions.fail(answer.errors.map(\.escaped).joined(separator: "\nError: "))
        }
    }

    private static func verdict(_ answer: ReloadQuestion.Answer) -> String {
        if !answer.restart.isEmpty { return "Reloaded, but the node must be restarted to apply all changes." }
        if !answer.applied.isEmpty { return "Reloaded. The changes are in effect." }
        return "Reloaded. No setting has changed; changes to dunlin.env, variables and flags need a restart."
    }
}
