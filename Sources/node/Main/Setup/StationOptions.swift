import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import DunlinControl
import Support

/// The options of `invite` that enrol a station.
struct StationOptions: ParsableArguments {
    @Option(
        help: ArgumentHelp("Create this station's login, and invite it to send its messages here.", valueName: "name")
    )
    var station: String?

    @Option(
        help: ArgumentHelp(
            "URL at which the station reaches this cluster. Repeatable. (default: the virtual address, or all hosts)",
            valueName: "url"
        )
    )
    var address: [String] = []

    @Option(help: ArgumentHelp("CA certificate that the station trusts. (default: the site's CA)", valueName: "file"))
    var ca: FilePath?

    @Flag(help: "Replace the login even if the station is connected.")
    var force: Bool = false

    func validate() throws {
        guard let station else {
            guard self.address.isEmpty, self.ca == nil, !self.force else {
                throw ValidationError("--address, --ca and --force need --station")
            }
            return
        }
        guard StationInvitation.isValid(name: station) else {
            throw ValidationError("a station's name must consist of \(StationInvitation.nameRule)")
        }
    }

    /// The invitation without its password. Creating the login is left to `enrol`, because it cannot be undone.
    func prepare(_ name: String, _ layout: SiteLayout, _ settings: Settings) throws -> StationInvitation {
        let certificate: String = try settings.value(of: "tls-cert").flatMap(SiteLayout.text) ?? ""
        let siteCA: SiteCA? = try SiteCA.installed(in: layout).flatMap { $0.hasIssued(certificate) ? $0 : nil }
        var addresses: [String] = self.address.map { $0.contains("://") ? $0 : "mqtts://\($0)" }
        if addresses.isEmpty {
            guard siteCA != nil, let port: Int = settings.value(of: "mqtts-port").flatMap({ Int($0) }) else {
                throw SetupError(
                    "this host has no TLS listener with a certificate of the site's CA; give its URL with --address"
                )
            }
            addresses = InitialSettings.joinList(try Self.hosts(settings)).map { "mqtts://\($0):\(port)" }
        }
        var invitation = StationInvitation(name: name, password: "", addresses: addresses.shuffled())
        if addresses.contains(where: { $0.hasPrefix("mqtts:") || $0.hasPrefix("wss:") }) {
            invitation.caCertificate = try self.ca.map { try Self.certificates(in: $0.path) } ?? siteCA?.certificateText
        }
        do {
            try invitation.bridge.validate()
        } catch {
            throw ValidationError("--address: \(error.problem)")
        }
        return invitation
    }

    /// - Returns: the station's new password.
    func enrol(_ name: String, _ settings: Settings) throws -> String {
        var options: NodeCommandOptions = try NodeCommandOptions.parse([])
        options.node = settings.given("control-socket") ?? settings.options.cluster.name
        return try options.enrol(station: name, isForced: self.force)
    }

    private static func hosts(_ settings: Settings) throws -> [String] {
        if let address: String = settings.given("virtual-address") { return [address] }
        let members: [String] = settings.options.cluster.join.map(\.host)
        guard members.isEmpty else { return members }
        guard let own: String = try HostNetwork().addresses.first else {
            throw SetupError("this host has no network address; give its URL with --address")
        }
        return [own]
    }

    /// Refuses a file with a private key, which must not leave headquarters.
    private static func certificates(in path: String) throws(SetupError) -> String {
        let text: String = try SiteLayout.text(SiteLayout.read(path), of: path)
        guard SiteCA.Scope(ofCertificate: text) != nil, !text.contains("PRIVATE KEY") else {
            throw SetupError("\(path.escaped) must contain certificates in PEM, and no private key")
        }
        return text
    }
}
