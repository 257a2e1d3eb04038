import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

extension Invitation {
    /// Reads the settings that were saved with a backup, from the file `DataBackup.settingsName`.
    ///
    /// Releases before 0.7.0 also copied any file of that name from the data directory, so the file is ignored if it is
    /// a link or describes another directory. It is also ignored in a plain copy of a data directory, which unlike a
    /// backup has an ID.
    ///
    /// - Returns: nil if the backup has no settings of its own.
    static func stored(inBackup backup: String, _ summary: DataSummary) throws(SetupError) -> Invitation? {
        let path = "\(backup)/\(DataBackup.settingsName)"
        guard let facts = FileFacts(path) else { return nil }
        if facts.kind == .other, summary.id == nil {
            try SiteLayout.requireTrusted(
                path,
                otherwise: "delete it to use only the data, or let only root own and change the backup"
            )
            let invitation = try Self.decode(SiteLayout.text(path) ?? "")
            guard let own = invitation.directory, let origin = summary.originID, own != origin else {
                return invitation
            }
        }
        Output.write("Warning: ignoring \(path.escaped), which was not made with this backup.\n", to: STDERR_FILENO)
        return nil
    }
}
