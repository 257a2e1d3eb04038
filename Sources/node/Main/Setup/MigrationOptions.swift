import ArgumentParser
import DunlinClientCommands

/// The options of `init --from`.
struct MigrationOptions: ParsableArguments {
    @Option(help: ArgumentHelp("The mosquitto.conf of the broker to replace.", valueName: "file"))
    var from: FilePath?

    @Flag(help: "Stop mosquitto without asking.")
    var yes: Bool = false

    @Option(help: ArgumentHelp("The user for sessions that have none, as in the import command.", valueName: "name"))
    var sessionUser: String?

    @Option(help: ArgumentHelp("The bridge for a backlog, as in the import command. Repeatable.", valueName: "id=name"))
    var bridge: [String] = []

    func validate() throws {
        guard self.from != nil || !self.yes && self.sessionUser == nil && self.bridge.isEmpty else {
            throw ValidationError("--yes, --session-user and --bridge need --from")
        }
    }
}
