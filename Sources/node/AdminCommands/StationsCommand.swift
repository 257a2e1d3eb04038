import ArgumentParser
import Dunlin
import DunlinControl
import NIOCore
import Support

/// `node stations`: the remote sites that report to this cluster.
struct StationsCommand: ParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "stations",
        abstract: "List the stations that report to this cluster, or remove one.",
        discussion: "Enrol a new station with 'invite --station NAME'.",
        subcommands: [List.self, Add.self, Remove.self],
        defaultSubcommand: List.self
    )

    struct List: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "list",
            abstract: "List the stations, the silent and unwell ones first."
        )

        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            let response: StationsRequest.Response = try self.options.send(StationsRequest())
            try self.options.show(response, text: response.text)
        }
    }

    struct Add: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "add",
            abstract: "Make the user of an uplink that was configured by hand a station.",
            discussion: NodeCommandOptions.changeHelp
        )

        @Argument(help: "The user name with which the uplink logs in.")
        var name: String

        @Option(help: ArgumentHelp("The uplink's health topic. (default: NAME/health)", valueName: "topic"))
        var healthTopic: String?

        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            let topic: String = self.healthTopic ?? StationRole.defaultHealthTopic(of: self.name)
            guard TopicName.isValid(topic), !topic.contains("%") else {
                throw ValidationError("'\(topic.logged)' is not a topic without wildcards or %; set --health-topic")
            }
            guard let user: ListedUser = try self.options.user(named: self.name) else {
                try NodeCommandOptions.fail(
                    "user \(self.name.logged) does not exist; a user of a password file needs 'user import' first"
                )
            }
            guard user.roles != [DirectoryRole.unrestrictedName] else {
                try NodeCommandOptions.fail(
                    "user \(self.name.logged) would lose its unrestricted access; grant it a role with its topics first"
                )
            }
            let role: String = StationRole.name(ofManual: self.name)
            _ = try self.options.apply(.setRole(name: role, role: DirectoryRole(write: [topic])))
            try self.options.submit(
                .grant(name: self.name, role: role),
                summary: "Added station \(self.name), whose health is expected at \(topic)."
            )
        }
    }

    struct Remove: ParsableCommand {
        static let configuration: CommandConfiguration = CommandConfiguration(
            commandName: "remove",
            abstract: "Revoke a station: delete its user, its sessions and its health message.",
            discussion: NodeCommandOptions.changeHelp
        )

        @Argument(help: "The station's name.")
        var name: String

        @OptionGroup var confirmation: Confirmation
        @OptionGroup var options: NodeCommandOptions

        func run() throws {
            guard let station: Station = try self.options.station(named: self.name) else {
                try NodeCommandOptions.fail("there is no station \(self.name.logged)")
            }
            let role: String = StationRole.name(ofManual: self.name)
            let hasRole: Bool = try self.options.user(named: self.name)?.roles.contains(role) == true
            let loss: String = try self.options.confirmDeletion(ofUser: self.name, self.confirmation)
            // The rest is cleaned up even if the deletion is pending on other members.
            let deletion: Result<Void, any Error> = Result {
                try self.options.submit(.deleteUser(name: self.name), summary: "Removed station \(self.name)\(loss).")
            }
            if case .failure(let error) = deletion, error as? ExitCode != ExitCode(2) { throw error }
            if hasRole { _ = try self.options.apply(.deleteRole(name: role)) }
            if TopicName.isValid(station.healthTopic) {
                _ = try self.options.send(RetainedRequest(filter: station.healthTopic, action: .delete))
            }
            try deletion.get()
        }
    }
}
