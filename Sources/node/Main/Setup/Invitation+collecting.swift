import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import DunlinControl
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

extension Invitation {
    /// Reads this host's settings and files. The node need not be running.
    static func collect(from layout: SiteLayout) throws -> Invitation {
        let invocation: Invocation = try layout.invocation()
        let settings: Settings = try invocation.settings()
        try settings.requireNoProblems()
        let network = try HostNetwork()
        let hosts: [String] = settings.options.cluster.join.map(\.host)
        let members: MembersRequest.Response? = SiteServices(layout: layout, settings: settings).send(MembersRequest())
        let data = DataSummary(of: layout.dataDirectory)
        let name = try settings.options.cluster.name ?? Self.checked(nodeName: members?.node ?? data.node)
        var invitation = Invitation(
            node: name ?? ClusterNode.defaultName(bind: nil),
            address: hosts.isEmpty ? nil : hosts.first(where: network.has) ?? network.addresses.first,
            environment: try Self.environment(of: invocation, layout, SettingCatalogue(settings.options))
        )
        // Several members can have had the same address. A live one takes precedence.
        for member in (members?.members ?? []).sorted(by: { $0.state > $1.state }) {
            if let host: String = HostPort(argument: member.address)?.host { invitation.members[host] = member.name }
        }
        invitation.alive = members?.members.filter { $0.state == "alive" }.map(\.name)
        invitation.directory = data.id
        invitation.yaml = try settings.options.config.flatMap { try SiteLayout.text($0.path) }
        let keepalived = try KeepalivedFile.installed(in: layout)
        invitation.keepalived = keepalived?.text
        invitation.addresses = network.addresses.filter { $0 != keepalived?.virtualAddress }
        for path in settings.inputFiles { try invitation.addFile(path, layout) }
        if let ca: SiteCA = try SiteCA.installed(in: layout),
            let path: String = settings.value(of: "tls-cert"), ca.hasIssued(try SiteLayout.text(path) ?? "")
        {
            invitation.caCertificate = ca.certificateText
            invitation.caKey = ca.key.text
        }
        return invitation
    }

    /// The environment file, with the settings of the unit and its drop-in files added.
    private static func environment(
        of invocation: Invocation,
        _ layout: SiteLayout,
        _ catalogue: SettingCatalogue
    ) throws -> String {
        var text = SettingsText(try SiteLayout.text(layout.environmentFile) ?? "")
        let own: [String: String] = ServiceUnit.variables(inFile: text.text)
        for key in catalogue.settings.map(\.key) {
            let name: String = EnvironmentSettings.variable(key)
            if invocation.environment[name] != own[name] { text.setVariable(key, to: invocation.environment[name]) }
        }
        for entry in CommandLineSettings.read(invocation.arguments, catalogue).entries {
            text.setVariable(entry.key, to: entry.values.joined(separator: ","))
        }
        return text.text
    }

    private mutating func addFile(_ path: String, _ layout: SiteLayout) throws {
        guard path.hasPrefix("/") else {
            throw SetupError("the settings name the file \(path.escaped); give its absolute path there")
        }
        // A directory is skipped, because it holds the system's CA certificates, which every host already has.
        var status = stat()
        if stat(path, &status) == 0, status.st_mode & S_IFMT == S_IFDIR { return }
        var name = String(path.dropFirst(layout.directory.count + 1))
        if !path.hasPrefix(layout.directory + "/") || !Self.isAllowed(name: name) {
            let characters: [Character] = path.dropFirst().map {
                $0.isASCII && $0 != "/" && SiteLayout.isPathCharacter($0) ? $0 : "-"
            }
            name = "files/" + String(characters)
        }
        while self.files.contains(where: { $0.name == name }) { name += "_" }
        self.files.append(File(source: path, name: name, content: Data(try SiteLayout.read(path))))
    }
}
