import ArgumentParser
import Dunlin
import DunlinClientCommands
import DunlinControl
import Gossip
import Support

/// The files that `init` writes to set up a new host, or to apply its flags to a host that is already configured.
struct SiteChange {
    private(set) var plan: FilePlan
    let ownAddress: String?
    let otherHosts: [String]
    let virtualAddress: String?
    /// The site's CA has issued the host's certificate.
    private(set) var hasCA: Bool = false
    var isNew: Bool { self.existing == nil }
    /// Nil if the host is new, or is a site already.
    let security: HostSecurity?

    private let layout: SiteLayout
    private let network: HostNetwork
    private let current: Settings
    private let existing: ExistingSettings?
    /// The flag `--hosts`.
    private let hosts: [String]
    private let previousAddress: String?
    private var given: [String: [String]]

    /// - Parameter given: the settings on the command line.
    init(
        _ layout: SiteLayout,
        hosts: [String],
        _ certificates: CertificateOptions,
        given: [String: [String]],
        station: StationInvitation? = nil
    ) throws {
        (self.layout, self.hosts, self.given, self.plan) = (layout, hosts, given, FilePlan(layout))
        let (network, current) = (try HostNetwork(), try layout.invocation().settings())
        let existing = try ExistingSettings(current, layout)
        (self.network, self.current, self.existing) = (network, current, existing)
        self.security = HostSecurity(current, existing, layout)
        let known = existing == nil ? [] : current.options.cluster.join.map(\.host)
        let advertised = current.options.addresses.advertise?.host
        self.previousAddress = known.first { $0 == advertised } ?? known.first(where: network.has)
        let own =
            hosts.isEmpty ? self.previousAddress : try network.ownAddress(among: hosts, advice: "correct --hosts")
        self.ownAddress = own
        self.otherHosts = (hosts.isEmpty ? known : hosts).filter { $0 != own }
        let installed = existing == nil ? nil : try KeepalivedFile.installed(in: layout)
        // A site of release 0.5.0 has the address only in keepalived.conf.
        let previous = existing == nil ? nil : current.given("virtual-address") ?? installed?.virtualAddress
        self.virtualAddress =
            given["virtual-address"]?.first ?? (hosts.isEmpty ? current.given("virtual-address") : previous)
        try self.addVirtualAddress(installed, previous: previous)
        try self.addCertificates(certificates, previousVirtualAddress: previous)
        try self.addSettings(previousVirtualAddress: previous, station: station)
    }

    private var name: String {
        get throws {
            try self.given["name"]?.first ?? self.current.options.cluster.name
                ?? Invitation.checked(nodeName: self.isNew ? nil : DataSummary(of: self.layout.dataDirectory).node)
                ?? ClusterNode.defaultName(bind: nil)
        }
    }

    private mutating func addVirtualAddress(_ installed: KeepalivedFile?, previous: String?) throws {
        guard let address = self.virtualAddress else { return }
        guard !(self.otherHosts + [self.ownAddress]).contains(address) else {
            throw ValidationError("each host needs its own address, and the virtual address must be a further one")
        }
        guard self.otherHosts.count == 1 else {
            throw ValidationError("a virtual address needs exactly two --hosts; use a load balancer for more")
        }
        let isNamed = !self.hosts.isEmpty || self.given["virtual-address"] != nil
        self.given["virtual-address"] = [address]
        // Keep the operator's own keepalived.conf, unless `--hosts` or `--virtual-address` is given.
        guard installed != nil || isNamed else { return }
        var file = installed ?? KeepalivedFile()
        file.virtualAddress = address
        // The operator may have chosen other addresses for VRRP than those in the join list.
        let partner = isNamed ? self.otherHosts : [file.partner]
        let own = [isNamed ? nil : file.source, partner == self.otherHosts ? self.ownAddress : nil]
        try file.add(to: &self.plan, own: own, partner: partner, self.network)
        let isKnown = try address == previous || SiteLayout.text(self.layout.clusterKeyFile) != nil && self.isNew
        guard isKnown || self.network.has(address) || HostNetwork.probe(address, port: 8883) == .unresponsive else {
            throw SetupError(
                "\(address) is already in use; choose another virtual address, or run \"join\" if the other host is set up"
            )
        }
    }

    private mutating func addCertificates(_ options: CertificateOptions, previousVirtualAddress: String?) throws {
        guard self.given["tls-cert"] == nil, self.given["tls-key"] == nil else {
            guard self.given["tls-cert"] != nil, self.given["tls-key"] != nil, !options.isAnyGiven else {
                throw ValidationError(
                    "give both --tls-cert and --tls-key, and none of --dns-name, --certificate-days and --key-type"
                )
            }
            return
        }
        let path = self.layout.path("server.pem")
        let (installed, text) = (try SiteCA.installed(in: self.layout), try SiteLayout.text(path) ?? "")
        let hasOwnCA = try SiteLayout.text(self.layout.path(SiteCA.certificateName)) != nil
        guard
            self.isNew || self.security?.needsCertificate == true
                || hasOwnCA && self.current.given("tls-cert") == path && installed?.hasIssued(text) != false
        else {
            if options.isAnyGiven { throw SiteCA.notIssued(in: self.layout) }
            return try self.warnOfUncoveredAddress()
        }
        let addresses = self.ownAddress.map { [$0] } ?? self.network.addresses
        let names = try [self.name, "localhost", "127.0.0.1"] + addresses + options.dnsName
        var scope = SiteCA.Scope(
            hosts: names + [self.virtualAddress].compactMap(\.self),
            days: options.certificateDays
        )
        if let old = SiteCA.Scope(ofCertificate: text) {
            if old.seconds == scope.seconds || !self.isNew && options.certificateDays == nil {
                scope.validity = old.validity
            }
            let replaced = [self.previousAddress, self.virtualAddress == nil ? nil : previousVirtualAddress]
            if !self.isNew {
                scope.names.formUnion(old.names.subtracting(SiteCA.Scope.names(replaced.compactMap(\.self))))
            }
        }
        let ca = try installed ?? SiteCA(newIn: self.layout, kind: options.keyType ?? .ecdsa)
        try ca.add(
            to: &self.plan,
            host: self.name,
            scope,
            certificatePath: path,
            keyPath: self.layout.path("server.key")
        )
        self.hasCA = true
    }

    private func warnOfUncoveredAddress() throws {
        guard let address = self.virtualAddress, let path = self.current.given("tls-cert"),
            SiteCA.Scope(ofCertificate: try SiteLayout.text(path) ?? "")?.covers(anyOf: [address]) == false
        else { return }
        report("Warning: \(path.escaped) does not list \(address). Clients must connect by a name that it lists.")
    }

    private mutating func addSettings(previousVirtualAddress: String?, station: StationInvitation?) throws {
        var host = self.given.filter { SettingsText.hostKeys.contains($0.key) }.compactMapValues(\.first)
        if self.isNew { host["name"] = try self.name }
        // The advertised address follows `--hosts`, unless the operator has chosen another one, such as that of a NAT
        // router.
        let advertised = self.current.options.addresses.advertise?.host
        if host["advertise"] == nil, !self.hosts.isEmpty, !self.otherHosts.isEmpty,
            self.isNew || advertised == nil || advertised == self.previousAddress
        {
            host["advertise"] = self.ownAddress
        }
        var settings: any EditableSettings = InitialSettings(hosts: self.hosts, self.layout)
        if var existing = self.existing {
            var moved: [String: String] = [:]
            if let old = self.previousAddress { moved[old] = self.ownAddress }
            if let old = previousVirtualAddress { moved[old] = self.virtualAddress }
            existing.replaceAddresses(moved)
            for (key, values) in self.security?.additions ?? [] { existing.set(key, to: values) }
            if self.security?.needsClusterKey == true { try self.addClusterKey() }
            try self.addCluster(to: &existing)
            settings = existing
        } else {
            try self.addClusterKey()
        }
        for (key, values) in self.given.sorted(by: { $0.key < $1.key }) where !SettingsText.hostKeys.contains(key) {
            settings.set(key, to: Settings.namesInputFile(key) ? try self.copy(values, of: key) : values)
        }
        if let station { try self.add(station, to: &settings) }
        if station == nil, self.given["uplink-health-topic"] == nil, let id = self.given["uplink-client-id"]?.first,
            self.isNew || self.current.sources["uplink-to"] == nil
        {
            settings.set("uplink-health-topic", to: [(self.given["uplink-prefix"]?.first ?? "\(id)/") + "health"])
        }
        try settings.add(to: &self.plan, host: host)
        try self.security?.requireSecured(self.plan.settings(), flags: Set(self.given.keys))
    }

    private mutating func add(_ station: StationInvitation, to settings: inout any EditableSettings) throws {
        var values: [String: [String]] = station.settings(in: self.layout)
        if let key: String = values.keys.filter({ self.given[$0] != nil }).min() {
            throw ValidationError("--\(key) comes from the invitation; omit it")
        }
        for (key, rules) in StationInvitation.defaultRules
        where self.given[key] == nil && (self.isNew || self.current.sources["uplink-to"] == nil) {
            values[key] = rules
        }
        for (key, list) in values.sorted(by: { $0.key < $1.key }) where !list.isEmpty || !self.isNew {
            settings.set(key, to: list)
        }
        try station.addFiles(to: &self.plan)
    }

    /// Adds the join list, cluster key and replica settings that `--hosts` requires on a configured host.
    private mutating func addCluster(to settings: inout ExistingSettings) throws {
        let cluster = self.current.options.cluster
        // The key file follows a data directory that has moved.
        if cluster.clusterKeyFile?.path.hasSuffix("/" + SiteLayout.clusterKeyName) == true,
            try SiteLayout.text(self.layout.clusterKeyFile) != nil
        {
            settings.set("cluster-key-file", to: [self.layout.clusterKeyFile])
        }
        guard !self.hosts.isEmpty else { return }
        settings.set("join", to: self.otherHosts.isEmpty ? [] : InitialSettings.joinList(self.hosts))
        guard !self.otherHosts.isEmpty else { return }
        for key in ["gossip-port", "link-port"] where self.current.given(key) == "off" { settings.set(key, to: []) }
        if cluster.join.isEmpty, self.current.sources["replicas"] == nil { settings.set("replicas", to: ["1"]) }
        guard !cluster.hasKey, cluster.linkCertificates == nil else { return }
        try self.addClusterKey()
        settings.set("cluster-key-file", to: [self.layout.clusterKeyFile])
    }

    private mutating func addClusterKey() throws {
        let key = try SiteLayout.text(self.layout.clusterKeyFile) ?? KeyRing.Key.random().base64 + "\n"
        try self.plan.add(self.layout.clusterKeyFile, key, .nodeWrites)
    }

    /// - Returns: the paths of the copies in the settings directory.
    private mutating func copy(_ files: [String], of key: String) throws -> [String] {
        let name = ["tls-cert": "server.pem", "tls-key": "server.key"][key] ?? key.replacing("-file", with: "")
        var paths: [String] = []
        for (index, file) in files.enumerated() {
            paths.append(self.layout.path(index == 0 ? name : "\(name)-\(index + 1)"))
            try self.plan.add(paths[index], SiteLayout.read(file))
        }
        return paths
    }
}
