import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import Gossip
import Support
import X509

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// `node init`: sets up the first host of a secured site.
struct InitCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "init",
        abstract: "Set up a secured broker, or the first host of a cluster.",
        discussion: """
            Writes the settings, a cluster key, a certificate authority (CA), this host's certificate and, for a virtual \
            address, keepalived.conf. Then starts the services. Add the other hosts with "invite" and "join".

            With --from, it replaces this host's mosquitto instead, and keeps its settings, users, sessions and messages.

            Any setting of the node can be added as a flag, and the files that it names are copied. For example:
              --mqtt-port 1883                  plain MQTT for old devices
              --tls-cert FILE --tls-key FILE    your own certificate; no CA is created
              --uplink-to URL --uplink-client-id ID --uplink-out FILTER
                                                an uplink, with the health message
            """
    )

    private static let refusedSettings: [String: String] = [
        "config": "init writes a new settings file",
        "join": "use --hosts",
        "cluster-secret": "init creates a cluster key",
        "cluster-key-file": "init creates a cluster key",
        "data": "use --directory, or set the service's data directory first",
    ]

    @Option(
        help: ArgumentHelp(
            "Static addresses of all hosts, separated by commas. (default: only this host)",
            valueName: "list"
        ),
        transform: { $0.split { $0 == "," || $0.isWhitespace }.map(String.init) }
    )
    var hosts: [[String]] = []

    @Option(help: ArgumentHelp("Unused IPv4 address at which clients reach either of two hosts.", valueName: "addr"))
    var virtualAddress: String?

    @Option(help: ArgumentHelp("Further name or address for the certificates. Repeatable.", valueName: "name"))
    var dnsName: [String] = []

    @Option(help: ArgumentHelp("Validity of the hosts' certificates. (default: unlimited)", valueName: "days"))
    var certificateDays: Int?

    @Option(
        help: ArgumentHelp(
            "Type of the CA's and the hosts' keys. Some older devices support only rsa. (default: ecdsa)",
            valueName: "type"
        )
    )
    var keyType: SiteKey.Kind?

    @Flag(help: "Only issue this host's certificate again, with any further --dns-name or new --certificate-days.")
    var renew: Bool = false

    @OptionGroup(title: "Migrating from mosquitto") var migration: MigrationOptions
    @OptionGroup var setup: SetupOptions

    private var allHosts: [String] { Array(self.hosts.joined()) }
    private var hasCertificateOptions: Bool {
        !self.dnsName.isEmpty || self.certificateDays != nil || self.keyType != nil
    }

    func validate() throws {
        let addresses: [String] = self.allHosts + [self.virtualAddress].compactMap(\.self)
        if let wrong: String = addresses.first(where: { HostNetwork.literal($0) == nil }) {
            throw ValidationError(
                "'\(wrong.escaped)' is not an IP address such as 10.0.0.1; give names with --dns-name"
            )
        }
        guard Set(addresses).count == addresses.count else {
            throw ValidationError("each host needs its own address, and the virtual address must be a further one")
        }
        if self.virtualAddress != nil, self.allHosts.count != 2 {
            throw ValidationError("--virtual-address needs exactly two --hosts; use a load balancer for more")
        }
        if let wrong: String = self.dnsName.first(where: { SiteAuthority.Scope.names([$0]).isEmpty }) {
            throw ValidationError("'\(wrong.escaped)' is not a DNS name such as mqtt.example.org")
        }
        guard (2...36_500).contains(self.certificateDays ?? 2) else {
            throw ValidationError("--certificate-days must be from 2 to 36500")
        }
        if self.migration.from != nil, self.renew || !addresses.isEmpty || self.hasCertificateOptions {
            throw ValidationError("--from sets up one host with mosquitto's certificates; form a cluster afterwards")
        }
        if self.renew, try !addresses.isEmpty || !SetupOptions.givenSettings().isEmpty {
            throw ValidationError("--renew changes no addresses or settings; omit them")
        }
    }

    func run() async throws {
        let layout = try SiteLayout(directory: self.setup.directory?.path)
        try self.requireUnchangedKeyType(layout)
        guard !self.renew else { return try self.renewCertificate(layout) }
        let network = try HostNetwork()
        let own: String? =
            self.hosts.isEmpty ? nil : try network.ownAddress(among: self.allHosts, advice: "correct --hosts")
        let others: [String] = self.allHosts.filter { $0 != own }
        var given = Dictionary(uniqueKeysWithValues: try SetupOptions.givenSettings().map { ($0.key, $0.values) })
        for (key, advice) in Self.refusedSettings where given[key] != nil {
            throw ValidationError("--\(key) cannot be used here: \(advice)")
        }
        if let path: String = self.migration.from?.path {
            return try await MosquittoMigration(SiteLayout.absolute(path), layout, self.setup, self.migration).run(
                given
            )
        }
        let name: String =
            try given["name"]?.first ?? layout.invocation().settings().options.cluster.name
            ?? ClusterNode.defaultName(bind: nil)
        given["name"] = [name]
        if given["advertise"] == nil, let own, !others.isEmpty { given["advertise"] = [own] }

        var plan = FilePlan(layout)
        let ownAddresses: [String] = own.map { [$0] } ?? network.addresses
        let hasAuthority: Bool = try self.addCertificates(to: &plan, name: name, addresses: ownAddresses, given)
        let key: String? = try SiteLayout.text(layout.clusterKeyFile)
        try plan.add(layout.clusterKeyFile, key ?? KeyRing.Key.random().base64 + "\n", .nodeWrites)
        if let virtual: String = self.virtualAddress {
            try KeepalivedFile(virtualAddress: virtual).add(to: &plan, otherHosts: others, network)
            guard key != nil || HostNetwork.probe(virtual, port: 8883) == .silent else {
                throw SetupError(
                    "\(virtual) is already in use; choose another virtual address, or run \"join\" if the other host is set up"
                )
            }
        }
        try self.addSettings(given, to: &plan)
        let services = SiteServices(layout: layout, settings: try plan.settings())
        try plan.apply(force: self.setup.force, isDryRun: self.setup.dryRun)
        guard !self.setup.dryRun else { return }
        if layout.hasSystemd, !self.setup.noStart {
            try services.startNode()
            if self.virtualAddress != nil { try services.startKeepalived() }
        } else {
            services.printStartCommands(hasKeepalived: self.virtualAddress != nil)
        }
        self.printNextSteps(
            services,
            own: ownAddresses.first ?? "localhost",
            others: others,
            hasAuthority: hasAuthority
        )
    }

    /// New keys would lock out the devices that trust the existing ones, so not even `--force` replaces them.
    private func requireUnchangedKeyType(_ layout: SiteLayout) throws(SetupError) {
        guard let wanted = self.keyType else { return }
        for path in [SiteAuthority.keyName, "server.key"].map(layout.path) {
            guard let kind = SiteKey(text: try SiteLayout.text(path))?.kind, kind != wanted else { continue }
            throw SetupError(
                """
                \(path) is an \(kind) key, on which devices may depend; to change the type, move \
                \(SiteAuthority.keyName) and server.key elsewhere, set up each host again with --force, and give all \
                devices the new \(SiteAuthority.certificateName)
                """
            )
        }
    }

    /// - Returns: false if the operator has brought a certificate.
    private func addCertificates(
        to plan: inout FilePlan,
        name: String,
        addresses: [String],
        _ given: [String: [String]]
    ) throws -> Bool {
        guard given["tls-cert"] == nil, given["tls-key"] == nil else {
            guard given["tls-cert"] != nil, given["tls-key"] != nil, !self.hasCertificateOptions else {
                throw ValidationError(
                    "give both --tls-cert and --tls-key, and none of --dns-name, --certificate-days and --key-type"
                )
            }
            return false
        }
        let layout: SiteLayout = plan.layout
        let common: [String] = self.dnsName + ["localhost", "127.0.0.1"] + [self.virtualAddress].compactMap(\.self)
        var scope = SiteAuthority.Scope(hosts: [name] + addresses + common, days: self.certificateDays)
        let path: String = layout.path("server.pem")
        if let old = SiteAuthority.Scope(ofCertificate: try SiteLayout.text(path) ?? ""), old.seconds == scope.seconds {
            scope.validity = old.validity
        }
        let authority =
            try SiteAuthority.installed(in: layout) ?? SiteAuthority(newIn: layout, kind: self.keyType ?? .ecdsa)
        try authority.add(to: &plan, host: name, scope, certificatePath: path, keyPath: layout.path("server.key"))
        return true
    }

    private func addSettings(_ given: [String: [String]], to plan: inout FilePlan) throws {
        let layout: SiteLayout = plan.layout
        var settings = InitialSettings(hosts: self.allHosts, layout)
        for (key, var values) in given.sorted(by: { $0.key < $1.key }) where !SettingsText.hostKeys.contains(key) {
            for index in values.indices where Settings.namesInputFile(key) {
                let name: String =
                    ["tls-cert": "server.pem", "tls-key": "server.key"][key] ?? key.replacing("-file", with: "")
                let path: String = layout.path(index == 0 ? name : "\(name)-\(index + 1)")
                try plan.add(path, SiteLayout.read(values[index]))
                values[index] = path
            }
            settings.set(key, to: values)
        }
        if given["uplink-health-topic"] == nil, let id: String = given["uplink-client-id"]?.first {
            settings.set("uplink-health-topic", to: [(given["uplink-prefix"]?.first ?? "\(id)/") + "health"])
        }
        try plan.add(layout.settingsFile, settings.text)
        try plan.addEnvironment(given.compactMapValues(\.first))
    }

    private func renewCertificate(_ layout: SiteLayout) throws {
        let settings: Settings = try layout.invocation().settings()
        guard let authority: SiteAuthority = try SiteAuthority.installed(in: layout),
            let path: String = settings.value(of: "tls-cert"), let keyPath: String = settings.value(of: "tls-key"),
            let text: String = try SiteLayout.text(path), authority.hasIssued(text),
            var scope = SiteAuthority.Scope(ofCertificate: text)
        else {
            throw SetupError(
                "this host has no certificate from a CA in \(layout.directory); renew it where it was issued"
            )
        }
        let wanted = SiteAuthority.Scope(hosts: self.dnsName, days: self.certificateDays)
        scope.names.formUnion(wanted.names)
        if self.certificateDays != nil {
            scope.validity = wanted.validity
        } else if scope.validity != SiteAuthority.Scope.always {
            scope.validity = SiteAuthority.Scope.period(seconds: scope.seconds)
        }
        var plan = FilePlan(layout)
        let name: String = settings.options.cluster.name ?? ClusterNode.defaultName(bind: nil)
        try authority.add(to: &plan, host: name, scope, certificatePath: path, keyPath: keyPath)
        try plan.apply(force: true, isDryRun: self.setup.dryRun)
    }

    private func printNextSteps(_ services: SiteServices, own: String, others: [String], hasAuthority: Bool) {
        let program: String = ProgramName.current
        let authority: String = services.layout.path(SiteAuthority.certificateName)
        if !others.isEmpty {
            let option: String = self.setup.directory == nil ? "" : " --directory \(services.layout.directory)"
            report("\nRun this on \(others.joined(separator: " and ")):")
            report("  ssh \(own) \(program) invite\(option) | \(program) join\(option) -")
        }
        if hasAuthority { report("\nClients need the CA certificate \(authority).") }
        let server: String =
            "-h \(self.virtualAddress ?? own) -p \(services.settings.value(of: "mqtts-port") ?? "8883")"
        report(
            """

            Add a first device, and connect with the password that is printed:
              \(program) role set devices --read 'plant/#' --write 'plant/#'
              \(program) user add sensor --role devices --generate
              \(program) pub \(server) --cafile \(hasAuthority ? authority : "CA_FILE") -u sensor -P PASSWORD -t plant/test -m hello -q 1
            """
        )
    }
}
