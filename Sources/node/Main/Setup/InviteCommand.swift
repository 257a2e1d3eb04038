import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node invite`: writes what another host needs to join this cluster, or a station to report to it.
struct InviteCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "invite",
        abstract: "Export this host's secrets for \"join\", or enrol a station.",
        discussion: """
            The invitation contains the settings and every file that they name. Anybody who has it controls the cluster.

            With --station, it contains only this cluster's addresses and CA, and a new login for the topics below the \
            station's name. Pass it to "init --uplink-invitation" at the station.
            """
    )

    @Argument(help: "File to create. (default: standard output)")
    var file: String?

    @Option(help: ArgumentHelp("The --directory that this host was set up with.", valueName: "dir"))
    var directory: FilePath?

    @OptionGroup(title: "Stations") var stations: StationOptions

    func run() throws {
        guard self.file != nil || isatty(STDOUT_FILENO) == 0 else {
            throw ValidationError(
                "the invitation is a secret; pipe it to \"join -\" or \"init\", or give a file name, or - to show it"
            )
        }
        if let file = self.file, file != "-" {
            try SiteLayout.requireTrusted(file, otherwise: "choose another directory")
        }
        let layout: SiteLayout = try SiteLayout(directory: self.directory?.path)
        let content: () throws -> String
        if let name: String = self.stations.station {
            let settings: Settings = try layout.invocation().settings()
            var invitation: StationInvitation = try self.stations.prepare(name, layout, settings)
            content = {
                invitation.password = try self.stations.enrol(name, settings)
                return try InvitationText.station.encode(invitation)
            }
        } else {
            let invitation: Invitation = try Invitation.collect(from: layout)
            guard invitation.address != nil else {
                throw SetupError(
                    "this host has no join list; run \"\(ProgramName.current) init --hosts\" with the addresses of all hosts"
                )
            }
            content = invitation.encoded
        }
        // A new login replaces the old one, so a mistake in the file's name must be found first.
        if let file = self.file, file != "-", access(file, F_OK) == 0 {
            throw SetupError("cannot write the invitation to \(file.escaped): \(SystemCallError(code: EEXIST))")
        }
        // Under sudo, the file is given to the invoking user, who must be able to copy it.
        let user = geteuid() == 0 ? ProcessInfo.processInfo.environment["SUDO_UID"].flatMap { uid_t($0) } : nil
        try Self.write(content(), to: self.file ?? "-", owner: user)
        Output.write("The invitation is a secret. Delete any copy of it after use.\n", to: STDERR_FILENO)
    }

    /// Writes to standard output or a new file. The file is made readable only by its owner, even if the shell has
    /// created it for a redirection.
    static func write(_ text: String, to path: String, owner: uid_t? = nil) throws(SetupError) {
        do throws(SystemCallError) {
            guard path != "-" else {
                var status = stat()
                // Some file systems, such as that of a USB stick, have no modes.
                if fstat(STDOUT_FILENO, &status) == 0, status.st_mode & S_IFMT == S_IFREG {
                    fchmod(STDOUT_FILENO, 0o600)
                }
                return try DurableFile.writeAll(text.utf8, to: STDOUT_FILENO)
            }
            let descriptor: CInt = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
            guard descriptor >= 0 else { throw SystemCallError.last }
            defer { close(descriptor) }
            if let owner { _ = fchown(descriptor, owner, .max) }
            try DurableFile.writeAll(text.utf8, to: descriptor)
            try DurableFile.sync(descriptor)
        } catch {
            throw SetupError("cannot write the invitation to \(path.escaped): \(error)")
        }
    }
}
