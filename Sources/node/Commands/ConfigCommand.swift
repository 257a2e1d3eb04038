import ArgumentParser
import Dunlin

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node config`: which settings a node started like this would have.
struct ConfigCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "config",
        abstract: "Print every setting, its value and where that comes from.",
        discussion: """
            Takes the flags that a node would be started with, and looks at the same file and the same variables. Ends \
            with the status that the node would end with: 64 if a setting is wrong, and with --check 1 if it could not start.
            """
    )

    @Flag(help: "Also judge what the settings name, files, the data directory and addresses, as a start would.")
    var check = false

    @Option(
        help: ArgumentHelp(
            "The user that the node runs as: who --check judges for where root asks. (default: dunlin, if there is such a user)",
            valueName: "name"
        )
    )
    var user: String?

    @Option(help: ArgumentHelp("Print the settings of this mosquitto.conf instead, in YAML.", valueName: "file"))
    var from: FilePath?

    @Option(help: ArgumentHelp("Write those to a new file.", valueName: "file"))
    var write: FilePath?

    @OptionGroup var options: NodeOptions

    func validate() throws {
        guard self.check || self.user == nil else { throw ValidationError("'--user' has no effect without '--check'") }
        guard self.from != nil || self.write == nil else { throw ValidationError("'--write' needs '--from'") }
        guard self.from != nil else { return }
        let flags = CommandLineSettings.read(try ProcessArguments.read(), SettingCatalogue(self.options))
        if let other = self.check ? "check" : flags.entries.first?.key {
            throw ValidationError("'--\(other)' has no effect beside '--from': use it with the file that this writes")
        }
    }

    func run() async throws {
        if let path = self.from?.path { return try self.translate(path) }
        // Change the user before the first file is read, as root may read more than the node's user.
        let account = self.check ? try self.takeUser() : nil
        do {
            try await self.judge(for: account)
        } catch {
            if let account, self.user == nil {
                let words = "This was judged for the user \(account.name); --user root judges for root.\n"
                Output.write(words, to: STDERR_FILENO)
            }
            throw error
        }
    }

    private func judge(for account: Account?) async throws {
        let settings = try Settings.ofThisProcess()
        Output.write(settings.table, to: STDOUT_FILENO)
        try settings.requireNoProblems()
        guard self.check else { return }
        let log = settings.options.output.beginLogging()
        defer { log.finish() }
        // If the node ends during a request, this process must not end too.
        signal(SIGPIPE, SIG_IGN)
        let process = NodeProcess(settings, stopping: StopSignals(log: log), log: log)
        try await Node.reporting(log) {
            try await process.check()
            // The unit of a service lets its user open ports below 1024, so check them as root.
            try account?.resign()
            try await process.checkListeners()
        }
    }

    /// Continues as the user that the node runs as.
    ///
    /// - Returns: that user, if it is another one than before.
    private func takeUser() throws -> Account? {
        let isRoot = geteuid() == 0
        guard let name = self.user ?? (isRoot ? Account.serviceName : nil) else { return nil }
        guard let account = Account(named: name) else {
            guard self.user != nil else { return nil }
            try NodeCommandOptions.fail("there is no user \(name)")
        }
        guard account.userID != geteuid() else { return nil }
        guard isRoot else { try NodeCommandOptions.fail("only root can judge for another user; run this as \(name)") }
        do throws(TextFile.Failure) {
            try account.assume()
        } catch {
            try NodeCommandOptions.fail("cannot judge for the user \(name): \(error)")
        }
        return account
    }
}
