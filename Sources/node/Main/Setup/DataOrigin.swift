import Dunlin
import DunlinClientCommands
import Support

/// Where the data of a joining host comes from.
enum DataOrigin {
    /// The host has no data, or has data of the inviting site.
    case site
    /// The host's disk is a copy of the inviting host's.
    case clone
    /// The data is from another site or a trial.
    case elsewhere

    /// Determines the origin. Data belongs to the inviting site if a shared key, the site's CA or the member records
    /// connect it to that site.
    ///
    /// - Parameters:
    ///   - invited: the inviting member's settings.
    ///   - current: this host's settings.
    init(
        _ invitation: Invitation,
        invited: Settings,
        current: Settings,
        _ layout: SiteLayout,
        _ data: DataSummary
    ) throws {
        if data.id != nil, data.id == invitation.directory {
            self = .clone
            return
        }
        let ownKeys = try Self.keys(current) { try SiteLayout.text($0) }
        let siteKeys = try Self.keys(invited) { path in
            invitation.files.first { $0.source == path }.map { String(decoding: $0.content, as: UTF8.self) }
        }
        let ca = try SiteLayout.text(layout.path(SiteCA.certificateName))
        let isOfSite =
            !ownKeys.isDisjoint(with: siteKeys) || ca != nil && ca == invitation.caCertificate
            || invitation.directory.map(data.hasMet(directory:)) == true
            || ownKeys.isEmpty && current.options.cluster.join.contains { $0.host == invitation.address }
        if isOfSite {
            self = (data.node ?? current.options.cluster.name) == invitation.node ? .clone : .site
        } else {
            self = data.isEmpty && ownKeys.isEmpty ? .site : .elsewhere
        }
    }

    private static func keys(_ settings: Settings, read: (String) throws -> String?) throws -> Set<Substring> {
        let cluster = settings.options.cluster
        let text = try cluster.clusterKeyFile.flatMap { try read($0.path) } ?? cluster.clusterSecret?.text ?? ""
        return Set(
            text.split(whereSeparator: \.isNewline).filter { !$0.hasPrefix("#") && !$0.allSatisfy(\.isWhitespace) }
        )
    }
}
