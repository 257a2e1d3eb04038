import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node config`: prints the settings that a node started with the same arguments would have.
struct ConfigCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "config",
        abstract: "Print or check settings, or convert a mosquitto.conf.",
        discussion: """
            Reads the same flags, environment variables and file as a starting node, and prints each setting with its \
            value and source. If no setting is given, it uses those of the systemd service, if that is installed. Exit \
            status: 64 if a setting is invalid, 1 if --check finds that the node could not start or has no listener.
            """
    )

    @Flag(help: "Check that the configured files, data directory, addresses and ports are usable.")
    var check = false

    @Option(
        help: ArgumentHelp(
            "Run --check with this user's permissions. (default for root: dunlin, if that user exists)",
            valueName: "name"
        )
    )
    var user: String?

    @Flag(
        inversion: .prefixedNo,
        help: "Start from the settings of the systemd service. (default: if it is installed and no setting is given)"
    )
    var service: Bool?

    @Option(help: ArgumentHelp("Convert this mosquitto.conf to YAML and print the result.", valueName: "file"))
    var from: FilePath?

    @Option(help: ArgumentHelp("Write the result of --from to this new file.", valueName: "file"))
    var write: FilePath?

    @OptionGroup var options: NodeOptions

    func validate() throws {
        guard self.check || self.user == nil else { throw ValidationError("'--user' has no effect without '--check'") }
        guard self.from != nil || self.write == nil else { throw ValidationError("'--write' needs '--from'") }
        guard self.from != nil else { return }
        let flags = CommandLineSettings.read(try ProcessArguments.read(), SettingCatalogue(self.options))
        if let other = self.check ? "check" : self.service == true ? "service" : flags.entries.first?.key {
            throw ValidationError("'--\(other)' cannot be combined with '--from': convert the file first")
        }
    }

    func run() async throws {
        if let path = self.from?.path { return try self.translate(path) }
        // systemd reads the service's environment as root.
        let invocation: Invocation = try Invocation.ofThisProcess().including(service: self.service, self.options)
        // Change the user before the node's first file is read, as root may read more than the node's user.
        let account = self.check ? try self.takeUser() : nil
        do {
            try await self.checkSettings(invocation, for: account)
        } catch {
            if let account, self.user == nil {
                let words = "Checked as user \(account.name); use --user root to check as root.\n"
                Output.write(words, to: STDERR_FILENO)
            }
            throw error
        }
    }

    private func checkSettings(_ invocation: Invocation, for account: Account?) async throws {
        // Another user's default data directory is not in this user's home.
        let environment = invocation.environment.filter {
            account == nil || !["HOME", "XDG_STATE_HOME"].contains($0.key)
        }
        let settings = try Settings(arguments: invocation.arguments, environment: environment) { path in
            try PathAccess(to: path).perform { try ConfigurationFile.text(path) }
        }
        Output.write(settings.table, to: STDOUT_FILENO)
        for warning in settings.warnings { Output.write("Warning: \(warning)\n", to: STDERR_FILENO) }
        try settings.requireNoProblems()
        for warning in abridged(settings.bridges.warnings) { Output.write("Warning: \(warning)\n", to: STDERR_FILENO) }
        guard self.check else { return }
        let log = settings.options.output.beginLogging(format: .text)
        defer { log.finish() }
        // A node that exits during a request must not kill this process with SIGPIPE.
        signal(SIGPIPE, SIG_IGN)
        let process = NodeProcess(settings, stopping: StopSignals(log: log), log: log)
        try await Node.reporting(log) {
            if settings.lacksListeners { throw NodeError.noListeners }
            try await process.check()
            // The systemd unit lets the service's user open ports below 1024, so check the ports as root.
            try await process.checkListeners { try account?.resign() }
        }
        log.finish()
        Output.write("The settings are valid.\n", to: STDERR_FILENO)
    }

    /// Continues as the user that the node runs as.
    ///
    /// - Returns: that user; nil if the process has not switched users.
    private func takeUser() throws -> Account? {
        let isRoot = geteuid() == 0
        guard let name = self.user ?? (isRoot ? Account.serviceName : nil) else { return nil }
        guard let account = Account(named: name) else {
            guard self.user != nil else { return nil }
            try NodeCommandOptions.fail("user \(name) does not exist")
        }
        guard account.userID != geteuid() else { return nil }
        guard isRoot else { try NodeCommandOptions.fail("only root can check as another user; run this as \(name)") }
        do throws(TextFile.Failure) {
            try account.assume()
        } catch {
            try NodeCommandOptions.fail("\(error)")
        }
        return account
    }
}
