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

/// `node invite`: writes what another host needs to join this cluster.
struct InviteCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "invite",
        abstract: "Export this host's settings and secrets for \"join\".",
        discussion:
            "The invitation contains the settings and every file that they name. Anybody who has it controls the cluster."
    )

    @Argument(help: "File to create. (default: standard output)")
    var file: String?

    @Option(help: ArgumentHelp("The --directory that this host was set up with.", valueName: "dir"))
    var directory: FilePath?

    func run() throws {
        guard self.file != nil || isatty(STDOUT_FILENO) == 0 else {
            throw ValidationError(
                "the invitation is a secret; pipe it to \"join -\", or give a file name, or - to show it"
            )
        }
        let invitation: Invitation = try Invitation.collect(from: SiteLayout(directory: self.directory?.path))
        guard invitation.address != nil else {
            throw SetupError(
                "this host has no join list; run \"\(ProgramName.current) init --hosts\", or list all hosts under \"join\" in its settings"
            )
        }
        try Self.write(invitation.encoded(), to: self.file ?? "-")
        Output.write("The invitation is a secret. Delete any copy of it after use.\n", to: STDERR_FILENO)
    }

    /// Writes to standard output, or to a new file that only its owner can read.
    static func write(_ text: String, to path: String) throws(SetupError) {
        do throws(SystemCallError) {
            guard path != "-" else { return try DurableFile.writeAll(text.utf8, to: STDOUT_FILENO) }
            let descriptor: CInt = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
            guard descriptor >= 0 else { throw SystemCallError.last }
            defer { close(descriptor) }
            try DurableFile.writeAll(text.utf8, to: descriptor)
            try DurableFile.sync(descriptor)
        } catch {
            throw SetupError("cannot write the invitation to \(path.escaped): \(error)")
        }
    }
}
