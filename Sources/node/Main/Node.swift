import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import Logging
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The command line of a Dunlin node.
@main
struct Node: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: ProgramName.current,
        abstract: "Dunlin: a clustered MQTT broker.",
        discussion: """
            Without a subcommand, runs a broker node that serves MQTT on port 1883. Nodes connected with --join act as \
            one broker.

            Once all listeners are open, the node prints a line starting with "ready" to standard output. It logs to \
            standard error.

            Each setting is also available as a key in a YAML file (--config FILE) and as an environment variable: \
            --mqtt-port is mqtt-port in the file and DUNLIN_MQTT_PORT in the environment. Flags override variables, \
            which override the file. The config command prints the effective settings.
            """,
        version: BrokerVersion.current,
        groupedSubcommands: [
            CommandGroup(
                name: "Setup",
                subcommands: [
                    DemoCommand.self, InitCommand.self, InviteCommand.self, JoinCommand.self, ConfigCommand.self,
                ]
            ),
            CommandGroup(name: "Message", subcommands: MessageCommand.all + AdminCommands.messages),
            CommandGroup(name: "Monitoring", subcommands: AdminCommands.monitoring),
            CommandGroup(name: "Access", subcommands: AdminCommands.access),
            CommandGroup(
                name: "Maintenance",
                subcommands: AdminCommands.maintenance + [BackupCommand.self, RestoreCommand.self]
            ),
        ]
    )

    /// The settings on the command line, declared here only so that the parser checks them. `run` combines them with
    /// the file and the environment.
    @OptionGroup var options: NodeOptions

    static func main() async {
        ProgramName.set(fromPath: CommandLine.arguments.first ?? "")
        if let command = MessageCommand(ProcessArguments.first) { return await command.main() }
        // Ignore SIGHUP from the start, so that it cannot kill a node that is not ready yet.
        signal(SIGHUP, SIG_IGN)
        // The first process of a container gets only signals that it has a handler for.
        if getpid() == 1 { for number in [SIGINT, SIGTERM] { signal(number) { _exit(128 + $0) } } }
        var arguments: [String] = []
        do {
            arguments = try ProcessArguments.read()
            if let problem = CommandLineHints.unknownCommand(in: arguments) { self.exit(problems: [problem]) }
            var command = try self.parseAsRoot(CommaLists.expand(arguments))
            if var command = command as? any AsyncParsableCommand {
                try await command.run()
            } else {
                try command.run()
            }
        } catch {
            if ShortHelp.isRequested(by: error, arguments: arguments) {
                return Output.write(ShortHelp.text, to: STDOUT_FILENO)
            }
            // Invalid values of flags are reported in the same way as those from the file and the environment.
            let isValue = !(error is ExitCode) && self.exitCode(for: error) == .validationFailure
            var problems = isValue ? CommandLineSettings.wrongValues(arguments) : []
            if isValue, let problem = SecretSettings.replacement(for: self.message(for: error), arguments: arguments) {
                problems.append(problem)
            }
            if isValue, let problem = CommandLineHints.foreignFlag(in: self.message(for: error), arguments: arguments) {
                problems.append(problem)
            }
            guard !problems.isEmpty else { self.exit(withError: error) }
            self.exit(problems: problems)
        }
    }

    /// Prints errors in the command line, and exits with the status 64.
    private static func exit(problems: [String]) -> Never {
        Output.write(problems.map { "Error: \($0)\n" }.joined(), to: STDERR_FILENO)
        self.exit(withError: ExitCode.validationFailure)
    }

    func run() async throws {
        StopSignals.exitAtOnce()
        let settings = try Settings.ofThisProcess()
        try settings.requireNoProblems()
        let log = settings.options.output.beginLogging(format: settings.options.output.logFormat)
        defer { log.finish() }
        let stopping = StopSignals(log: log)
        stopping.install()
        let process = NodeProcess(settings, stopping: stopping, log: log)
        try await Self.reporting(log) { try await process.run() }
    }

    /// Runs a startup or its check. If that fails, prints the reason as the last line.
    ///
    /// - Throws: the exit status 1.
    static func reporting(_ log: LogStream, _ body: () async throws -> Void) async throws {
        do {
            try await body()
        } catch let error as BrokerError {
            throw Self.failure(error.description, log)
        } catch let error as ClusterNodeError {
            // The library's message does not name the flag, so add it.
            throw Self.failure(error.description + (error.code == .nameTaken ? " (--name)" : ""), log)
        } catch let error as NodeError {
            throw Self.failure(error.description, log)
        }
    }

    private static func failure(_ text: String, _ log: LogStream) -> ExitCode {
        // Flush the queued log lines first.
        log.finish()
        switch log.format {
        case .text: Output.write("Error: \(text)\n", to: STDERR_FILENO)
        case .json: Output.write(JSONLogHandler.line(level: .critical, message: text), to: STDERR_FILENO)
        }
        return .failure
    }
}
