import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import DunlinControl
import NIOCore
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// `node join`: installs an invitation, and waits until this host is a working member.
struct JoinCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "join",
        abstract: "Add or replace a host, using the output of \"invite\".",
        discussion: """
            Installs the member's settings and files, issues this host's certificate, starts the services, and waits \
            until the replicas are in sync. With --force, it also updates a host that has already joined.

            The settings --name, --zone, --advertise, --tls-cert and --tls-key can be given for this host.
            """
    )

    private static let ownSettings: [String] = ["name", "zone", "advertise", "tls-cert", "tls-key"]
    private static let contactTime: TimeAmount = .seconds(30)
    private static let syncTime: TimeAmount = .minutes(30)
    private static let reportInterval: TimeAmount = .seconds(10)

    @Argument(help: "The invitation, or - for standard input.")
    var file: String

    @OptionGroup var setup: SetupOptions

    func run() throws {
        if self.file != "-", access(self.file, F_OK) != 0, errno == ENOENT, !self.file.contains("/"),
            HostPort(argument: self.file) != nil
        {
            throw SetupError(
                """
                there is no file \(self.file.logged); this command takes an invitation from \
                '\(ProgramName.current) invite'; \(CommandLineHints.joining(self.file))
                """
            )
        }
        var given: [String: String] = [:]
        for entry in try SetupOptions.givenSettings() {
            guard Self.ownSettings.contains(entry.key) else {
                throw ValidationError("--\(entry.key) comes from the invitation; change it on the inviting member")
            }
            given[entry.key] = entry.values.first
        }
        let layout = try SiteLayout(directory: self.setup.directory?.path)
        let host = try JoiningHost(Invitation.decode(InvitationText.text(at: self.file)), layout, given: given)
        guard !host.otherHosts.isEmpty || self.setup.noStart else {
            throw SetupError("the invitation lists no other host; add --no-start to restore this one")
        }
        let (plan, partner) = try host.plan()
        let services = SiteServices(layout: layout, settings: try plan.settings())
        let starts: Bool = layout.hasSystemd && !self.setup.noStart
        if starts {
            try self.requireOpenPorts(of: host.otherHosts, services.settings)
            if let file = host.keepalived, let partner {
                try self.requireVRRP(file, partner: partner, services.settings)
            }
        }
        layout.warnOfMedium()
        try self.setDataAside(of: host, plan, services)
        try plan.apply(force: self.setup.force, isDryRun: self.setup.dryRun)
        guard !self.setup.dryRun else { return }
        guard starts else { return services.printStartCommands(hasKeepalived: host.keepalived != nil) }
        try services.startNode()
        let check: CheckRequest.Response = try self.waitForReplicas(services)
        // keepalived starts last, so that clients never reach a node that lacks their sessions.
        if host.keepalived != nil { try services.startKeepalived() }
        for message in check.differences.map(\.message) + (check.settings ?? []) {
            report("Warning: \(message.escaped)")
        }
        let hasReplicas: Bool = services.send(StatusRequest())?.replicas?.replicaNodes.isEmpty == false
        report(
            "\(host.name) has joined the cluster. \(hasReplicas ? "The replicas are in sync." : "It has no replica.")"
        )
    }

    /// Sets aside cloned or foreign data. Another site's users and retained messages must not enter this site.
    private func setDataAside(of host: JoiningHost, _ plan: FilePlan, _ services: SiteServices) throws {
        guard host.origin == .clone || host.origin == .elsewhere && host.hasData else { return }
        let subject = host.origin == .clone ? "The copy of the inviting host's data" : "The data of another site"
        if !self.setup.force || self.setup.dryRun {
            report("\(subject) is in \(plan.layout.dataDirectory). Joining sets it aside.")
        }
        if !self.setup.force { try plan.requireNoConflicts() }
        guard !self.setup.dryRun, access(plan.layout.dataDirectory, F_OK) == 0 else { return }
        let data = DataReplacement(in: plan.layout.dataDirectory, keeping: [SiteLayout.clusterKeyName])
        try services.setDataAside(data, subject, stopsNode: !self.setup.noStart)
    }

    private static func ports(_ settings: Settings) -> (gossip: Int, link: Int) {
        (Int(settings.value(of: "gossip-port") ?? "") ?? 0, Int(settings.value(of: "link-port") ?? "") ?? 0)
    }

    private static func firewallAdvice(_ settings: Settings) -> String {
        let (gossip, link): (Int, Int) = Self.ports(settings)
        return "firewalls must allow port \(gossip) (TCP and UDP) and port \(link) (TCP) in both directions"
    }

    /// Throws unless the gossip and link ports of at least one member accept connections.
    private func requireOpenPorts(of hosts: [HostPort], _ settings: Settings) throws(SetupError) {
        let (gossip, link): (Int, Int) = Self.ports(settings)
        var closed: [String] = []
        for host in hosts {
            let ports: [Int] = [host.port ?? gossip, link].filter { $0 != 0 }
            guard let port: Int = ports.first(where: { HostNetwork.probe(host.host, port: $0) != .accepted }) else {
                return
            }
            closed.append("port \(port) of \(host.host)")
        }
        throw SetupError(
            "cannot connect to \(closed.joined(separator: " or ")); a member must be running, and \(Self.firewallAdvice(settings))"
        )
    }

    private func waitForReplicas(_ services: SiteServices) throws(SetupError) -> CheckRequest.Response {
        report("Waiting for the replicas.")
        var check: CheckRequest.Response?
        func obstacles(_ kinds: [CheckRequest.Difference.Kind]) -> [String] {
            check = services.send(CheckRequest())
            guard let check else { return ["this node does not respond; see \"journalctl -u dunlin\""] }
            let found: [String] = check.differences.filter { kinds.contains($0.kind) }.map(\.message.escaped)
            return found.isEmpty && check.members.good < 2 ? ["no other member responds"] : found
        }
        var found: [String] = []
        var contactUntil: NIODeadline = .now() + Self.contactTime
        var reportAt = NIODeadline.now() + Self.reportInterval
        _ = SiteServices.wait(Self.syncTime) {
            found = obstacles([.rejected, .unlinked, .link])
            // Gossip also works over TCP alone, but then detects failures late.
            if found.isEmpty,
                services.send(MembersRequest())?.members.contains(where: { $0.roundTripMilliseconds != nil }) != true
            {
                found = ["no member responds over UDP"]
            }
            guard found.isEmpty else { return .now() > contactUntil }
            contactUntil = .now() + Self.contactTime
            found = obstacles([.backup, .directory])
            if let reason = found.first, .now() > reportAt {
                reportAt = .now() + Self.reportInterval
                let bytes = services.send(StatusRequest())?.replicas?.hostedReplicas.reduce(0) {
                    $0 + Int(clamping: $1.bytes)
                }
                report("Still waiting, with \(StatusText.bytes(bytes ?? 0)) copied: \(reason).")
            }
            return found.isEmpty
        }
        if let check, found.isEmpty { return check }
        var advice: String = "Run \"\(ProgramName.current) check\" for advice"
        if check?.differences.contains(where: { $0.kind == .rejected }) == true {
            advice = "Create a new invitation, and add --force"
        } else if .now() > contactUntil {
            advice = "The " + Self.firewallAdvice(services.settings)
        }
        throw SetupError(
            "this host has not joined: \(found.joined(separator: "; ")). \(advice). Then repeat this command."
        )
    }

    /// Checks that VRRP passes in both directions, because both hosts would otherwise take the address. The test is
    /// possible only while the partner holds the address.
    private func requireVRRP(_ file: KeepalivedFile, partner: String, _ settings: Settings) throws {
        func isHeldByPartner() throws -> Bool {
            try !HostNetwork().has(file.virtualAddress)
                && HostNetwork.probe(file.virtualAddress, port: Self.ports(settings).link) != .unresponsive
        }
        guard let own = IPv4Address(file.partner), let holder = IPv4Address(partner), own != holder,
            try isHeldByPartner(),
            let outcome = VRRPProbe(from: own, to: holder, interval: file.advertisementInterval)?.run(),
            outcome != .passes, try isHeldByPartner()
        else { return }
        let (source, target) = outcome == .nothingArrives ? (holder, own) : (own, holder)
        throw SetupError(
            """
            VRRP (IP protocol 112) does not pass from \(source) to \(target), so both hosts would take \
            \(file.virtualAddress.escaped); nothing was changed. Allow it in the firewall of \(target), and repeat this command
            """
        )
    }
}
