import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import DunlinControl
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node backup`: backs up a node's data directory.
struct BackupCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "backup",
        abstract: "Back up a node's data directory, even while it is running.",
        discussion: """
            Run this command as the node's user or as root. The backup contains everything that the node had stored \
            and acknowledged when the command started. The command "restore" installs it.
            """
    )

    @Argument(help: "Destination directory, which must not exist yet.")
    var directory: String

    @Option(
        help: ArgumentHelp(
            "Data directory to back up; required if the node is stopped. (default: that of the running node)",
            valueName: "dir"
        )
    )
    var data: String?

    @Flag(help: "Omit retained messages; a restored node gets them from its cluster.")
    var withoutRetained = false

    @Flag(help: "Include the host's settings, keys and certificates, as the file \"invitation\".")
    var withSettings: Bool = false

    @Option(
        name: .customLong("directory"),
        help: ArgumentHelp("With --with-settings: the --directory that this host was set up with.", valueName: "dir")
    )
    var settingsDirectory: FilePath?

    @OptionGroup var options: NodeCommandOptions

    /// The root command also has a `--data` flag, and consumes it even after the subcommand.
    @ParentCommand var program: Node

    private var source: String? { self.data ?? self.program.options.storage.data?.path }

    /// What `--json` prints.
    private struct Report: Encodable {
        var node: String
        var path: String
        var bytes: Int
    }

    func validate() throws {
        if self.source != nil, self.options.node != nil {
            throw ValidationError("'--data' and '--node' cannot be used together")
        }
        if self.settingsDirectory != nil, !self.withSettings {
            throw ValidationError("'--directory' needs '--with-settings'")
        }
        if self.directory.isEmpty { throw ValidationError("specify a destination directory") }
    }

    func run() throws {
        let (source, socket) = try self.source.map { ($0, PathAccess.own) } ?? self.querySource()
        var writer = PathAccess(to: self.directory)
        // A node can name any directory, so that directory is read with the node's own permissions.
        var reader: PathAccess? = socket.isRestricted && !writer.isRestricted ? socket : nil
        let isDataShared = PathAccess(inside: source).isRestricted
        if isDataShared || socket.isRestricted || writer.isRestricted, self.isUsedByRootNode(source) {
            reader = PathAccess.own
            // A service on the same host must still not control the destination, unless it controls the data anyway.
            let hasService: Bool = try InstalledService.find() != nil
            if isDataShared || !hasService { writer = PathAccess.own }
        }
        let invitation = try self.settings()
        if invitation != nil { try SiteLayout.requireTrusted(self.directory, otherwise: "choose another directory") }
        do {
            let backup = try writer.perform {
                try DataBackup.make(
                    of: source,
                    at: self.directory,
                    keepsRetained: !self.withoutRetained,
                    reader: reader
                )
            }
            if var invitation {
                // Record the original directory's ID, so that `restore` can tell that the settings belong to this
                // backup.
                invitation.directory = DataSummary(of: backup.path).originID
                try InviteCommand.write(invitation.encoded(), to: "\(backup.path)/\(DataBackup.settingsName)")
                DurableFile.syncDirectoryIfPossible(backup.path)
            }
            let report = Report(node: backup.node, path: backup.path, bytes: backup.bytes)
            try self.options.show(
                report,
                text: Self.text(backup, isOwnedByRoot: geteuid() == 0 && !writer.isRestricted)
            )
        } catch let error as BackupError {
            try NodeCommandOptions.fail("\(error)".escaped)
        }
    }

    /// The settings to include. A copy of another backup keeps that backup's settings.
    private func settings() throws -> Invitation? {
        if self.withSettings {
            return try Invitation.collect(from: SiteLayout(directory: self.settingsDirectory?.path))
        }
        guard let source = self.source, !PathAccess.isUntrusted(source) else { return nil }
        let summary = DataSummary(of: source)
        // A directory without an ID has never been used by a node, so it may be a backup with settings.
        return summary.id == nil ? try Invitation.stored(inBackup: source, summary) : nil
    }

    /// Whether a node that runs as root has this data directory. The kernel reports the node's user, so the service's
    /// user cannot forge the answer, as it could by renaming files.
    private func isUsedByRootNode(_ source: String) -> Bool {
        // If the node exits meanwhile, the request fails instead of raising SIGPIPE.
        signal(SIGPIPE, SIG_IGN)
        guard let client = try? NodeFinder(wanted: self.options.node).find(),
            let response = try? ControlClient(path: client.path, requiresRoot: true).send(DataRequest()),
            let directory = try? response.found()
        else { return false }
        return SiteLayout.absolute(directory) == SiteLayout.absolute(source)
    }

    /// - Returns: the running node's data directory, and the permissions for its control socket.
    private func querySource() throws -> (String, PathAccess) {
        // If the node exits meanwhile, report an error instead of being killed by SIGPIPE.
        signal(SIGPIPE, SIG_IGN)
        let client: ControlClient
        let response: DataRequest.Response
        do throws(ControlFailure) {
            client = try NodeFinder(wanted: self.options.node).find()
            response = try client.send(DataRequest())
        } catch {
            let reason = "\(error)".split(separator: "\n").joined(separator: "\n")
            try NodeCommandOptions.fail("\(reason)\nTo back up a stopped node, use --data DIR.")
        }
        do throws(ControlFailure) {
            return (try response.found(), PathAccess(to: client.path))
        } catch {
            try NodeCommandOptions.fail("\(error)".escaped)
        }
    }

    private static func text(_ backup: DataBackup, isOwnedByRoot: Bool) -> String {
        let path = backup.path.escaped
        let lines = [
            "Backed up \(backup.node.escaped) to \(path) (\(StatusText.bytes(backup.bytes)))",
            "To restore it, run \"\(ProgramName.current) restore\", or copy these files into a stopped node's empty data directory.",
        ]
        // Root has made the copy, so a service's user cannot read it.
        let owner =
            "The backup is owned by root. If the node runs as another user, make that user the owner of the copies."
        return (lines + (isOwnedByRoot ? [owner] : [])).map { "\($0)\n" }.joined()
    }
}
