import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import NIOCore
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
        abstract: "Set up a secured broker or a cluster's first host, or change it.",
        discussion: """
            Writes the settings, a cluster key, a certificate authority (CA), this host's certificate and, for a virtual \
            address, keepalived.conf. Then starts the services. Add the other hosts with "invite" and "join".

            On a host that it has set up, or that has logins and TLS, it changes only what the flags name. On a host with \
            other settings, it adds those that secure it. It shows the difference, and applies it with --force.

            With --from, it replaces this host's mosquitto instead, and keeps its settings, users, sessions and messages.

            Any setting of the node can be added as a flag, and the files that it names are copied. For example:
              --mqtt-port 1883                  plain MQTT for old devices
              --tls-cert FILE --tls-key FILE    your own certificate; no CA is created
              --uplink-to URL --uplink-client-id ID --uplink-out FILTER
                                                an uplink, with the health message
            """
    )

    private static let refusedSettings: [String: String] = [
        "config": "init chooses the settings file",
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

    /// This option is declared only so that it appears in the help. The root command has the same flag, and consumes it
    /// wherever it appears.
    @Option(help: ArgumentHelp("Unused IPv4 address at which clients reach either of two hosts.", valueName: "addr"))
    var virtualAddress: String?

    @OptionGroup var certificates: CertificateOptions

    @Flag(help: "Only issue this host's certificate again, with any further --dns-name or new --certificate-days.")
    var renew: Bool = false

    @Option(
        help: ArgumentHelp(
            "Make this site a station, with the output of \"invite --station\" at headquarters; - for standard input.",
            valueName: "file"
        )
    )
    var uplinkInvitation: String?

    @OptionGroup(title: "Migrating from mosquitto") var migration: MigrationOptions
    @OptionGroup var setup: SetupOptions

    /// An IPv6 address has many spellings, so the canonical one is used.
    private var allHosts: [String] { self.hosts.joined().map { HostNetwork.literal($0)?.ipAddress ?? $0 } }

    func validate() throws {
        if let wrong: String = self.allHosts.first(where: { HostNetwork.literal($0) == nil }) {
            throw ValidationError(
                "'\(wrong.escaped)' is not an IP address such as 10.0.0.1; give names with --dns-name"
            )
        }
        if let local: String = self.allHosts.first(where: { $0.hasPrefix("fe80:") }) {
            throw ValidationError("\(local) is a link-local address; give each host one such as fd00::1")
        }
        guard Set(self.allHosts).count == self.allHosts.count else {
            throw ValidationError("each host needs its own address")
        }
        let given = try SetupOptions.givenSettings().map(\.key)
        let hasAddresses = !self.allHosts.isEmpty || given.contains("virtual-address")
        if self.migration.from != nil, self.renew || hasAddresses || self.certificates.isAnyGiven {
            throw ValidationError(
                "--from sets up one host with mosquitto's certificates; then run init again with --hosts"
            )
        }
        if self.uplinkInvitation != nil, self.renew || self.migration.from != nil {
            throw ValidationError("--uplink-invitation needs a run of its own, without --renew or --from")
        }
        if self.renew, hasAddresses || !given.isEmpty {
            throw ValidationError("--renew changes no addresses or settings; omit them")
        }
    }

    func run() async throws {
        let layout = try SiteLayout(directory: self.setup.directory?.path)
        try self.requireUnchangedKeyType(layout)
        guard !self.renew else { return try self.renewCertificate(layout) }
        let given = Dictionary(uniqueKeysWithValues: try SetupOptions.givenSettings().map { ($0.key, $0.values) })
        for (key, advice) in Self.refusedSettings where given[key] != nil {
            throw ValidationError("--\(key) cannot be used here: \(advice)")
        }
        layout.warnOfMedium()
        if let path: String = self.migration.from?.path {
            return try await MosquittoMigration(SiteLayout.absolute(path), layout, self.setup, self.migration).run(
                given
            )
        }
        let station: StationInvitation? = try self.uplinkInvitation.map(StationInvitation.read)
        let change = try SiteChange(layout, hosts: self.allHosts, self.certificates, given: given, station: station)
        let services = SiteServices(layout: layout, settings: try change.plan.settings())
        if !change.isNew {
            report(
                change.security == nil
                    ? "This host has settings, so only those that the flags name are changed."
                    : "This host has settings, but lacks logins or TLS. Those of a secured site are added to them."
            )
            try change.plan.showDifferences()
        }
        if let station, !self.setup.dryRun {
            if !self.setup.force { try change.plan.requireNoConflicts() }
            try await station.verifyLogin(services)
        }
        try change.plan.apply(force: self.setup.force, isDryRun: self.setup.dryRun)
        guard !self.setup.dryRun else { return }
        try services.start(
            hasKeepalived: change.virtualAddress != nil,
            onlyPrinting: self.setup.noStart,
            keepsRunning: !self.setup.force && change.plan.changesNothing
        )
        try self.printNextSteps(services, change)
    }

    /// New keys would lock out the devices that trust the existing ones, so not even `--force` replaces them.
    private func requireUnchangedKeyType(_ layout: SiteLayout) throws(SetupError) {
        guard let wanted = self.certificates.keyType else { return }
        for path in [SiteCA.keyName, "server.key"].map(layout.path) {
            guard let kind = SiteKey(text: try SiteLayout.text(path))?.kind, kind != wanted else { continue }
            throw SetupError(
                """
                \(path) is an \(kind) key, on which devices may depend; to change the type, move \
                \(SiteCA.keyName) and server.key elsewhere, set up each host again with --force, and give all \
                devices the new \(SiteCA.certificateName)
                """
            )
        }
    }

    private func renewCertificate(_ layout: SiteLayout) throws {
        let settings: Settings = try layout.invocation().settings()
        guard let ca: SiteCA = try SiteCA.installed(in: layout),
            let path: String = settings.value(of: "tls-cert"), let keyPath: String = settings.value(of: "tls-key"),
            let text: String = try SiteLayout.text(path), ca.hasIssued(text),
            var scope = SiteCA.Scope(ofCertificate: text)
        else { throw SiteCA.notIssued(in: layout) }
        let wanted = SiteCA.Scope(hosts: self.certificates.dnsName, days: self.certificates.certificateDays)
        scope.names.formUnion(wanted.names)
        if self.certificates.certificateDays != nil {
            scope.validity = wanted.validity
        } else if scope.validity != SiteCA.Scope.always {
            scope.validity = SiteCA.Scope.period(seconds: scope.seconds)
        }
        var plan = FilePlan(layout)
        let name: String = settings.options.cluster.name ?? ClusterNode.defaultName(bind: nil)
        try ca.add(to: &plan, host: name, scope, certificatePath: path, keyPath: keyPath)
        try plan.apply(force: true, isDryRun: self.setup.dryRun)
    }

    private func printNextSteps(_ services: SiteServices, _ change: SiteChange) throws {
        let program: String = ProgramName.current
        let ca: String = services.layout.publicCAFile ?? services.layout.path(SiteCA.certificateName)
        let own = try change.ownAddress ?? HostNetwork().addresses.first ?? "localhost"
        if !change.otherHosts.isEmpty {
            let option: String = self.setup.directory == nil ? "" : " --directory \(services.layout.directory)"
            let join = "\(program) join\(option)\(change.isNew ? "" : " --force")"
            let others = change.otherHosts.joined(separator: " and ")
            if ProcessInfo.processInfo.environment["SUDO_UID"] == nil {
                report("\nRun this on \(others):\n  ssh \(own) \(program) invite\(option) | \(join) -")
            } else {
                report("\nRun this here:\n  sudo \(program) invite\(option) ~/invitation\nThen run this on \(others):")
                report(
                    "  scp \(InitialSettings.joinList([own])[0]):invitation . && sudo \(join) invitation\nDelete the invitation afterwards."
                )
            }
        }
        if self.uplinkInvitation != nil, let prefix: String = services.settings.value(of: "uplink-prefix") {
            let (out, back) = (services.settings.given("uplink-out"), services.settings.given("uplink-in"))
            report(
                "\nThe uplink sends \(out ?? "nothing") and receives \(back ?? "nothing"), below \(prefix) at headquarters."
            )
        }
        let hasCA = change.hasCA
        if hasCA, change.isNew || change.security != nil { report("\nClients need the CA certificate \(ca).") }
        guard change.isNew || change.security?.needsUsers == true else { return }
        let server: String =
            "-h \(change.virtualAddress ?? own) -p \(services.settings.value(of: "mqtts-port") ?? "8883")"
        report(
            """

            Add a first device, and connect with the password that is printed:
              \(program) role set devices --read 'plant/#' --write 'plant/#'
              \(program) user add sensor --role devices --generate
              \(program) pub \(server) --cafile \(hasCA ? ca : "CA_FILE") -u sensor -P PASSWORD -t plant/test -m hello -q 1
            """
        )
    }
}
