import Dunlin
import NIOCore
import Support
import X509

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Adapts an invitation to this host.
struct JoiningHost {
    let name: String
    let otherHosts: [HostPort]
    let keepalived: KeepalivedFile?
    let origin: DataOrigin
    let hasData: Bool

    private let invitation: Invitation
    private let layout: SiteLayout
    private let network: HostNetwork
    private let given: [String: String]
    /// The inviting member's settings, and those that this host has now.
    private let invited: Settings
    private let current: Settings
    /// This host's address in the join list; nil if the site has one host.
    private let address: String?

    /// The invitation comes from this host's own backup.
    var isRestoring: Bool { self.address == self.invitation.address }

    /// - Parameter given: the settings on the command line.
    init(_ invitation: Invitation, _ layout: SiteLayout, given: [String: String]) throws {
        (self.invitation, self.layout, self.given) = (invitation, layout, given)
        self.network = try HostNetwork()
        self.invited = try invitation.settings()
        try self.invited.requireNoProblems()
        self.current = try layout.invocation().settings()
        self.keepalived = invitation.keepalived.flatMap { KeepalivedFile($0) }
        var hosts: [HostPort] = self.invited.options.cluster.join
        if let member = HostPort(argument: invitation.address ?? ""), !hosts.contains(where: { $0.host == member.host })
        {
            hosts.append(member)
        }
        let advice: String =
            "give it one of them, or run \"\(ProgramName.current) init --force --hosts\" with the new list on \(invitation.node.escaped) and invite it again"
        let address: String? =
            hosts.isEmpty ? nil : try self.network.ownAddress(among: hosts.map(\.host), advice: advice)
        let (data, isRestoring) = (DataSummary(of: layout.dataDirectory), address == invitation.address)
        let origin =
            isRestoring ? .site : try DataOrigin(invitation, invited: self.invited, current: self.current, layout, data)
        let literal: String = address.flatMap { HostNetwork.resolve($0)?.ipAddress } ?? ""
        let configured = origin == .site ? self.current.options.cluster.name : nil
        // A member of this site keeps its name at a new address, once it is no longer alive at the old one.
        let previous = origin == .site && data.node != nil ? self.current.options.addresses.advertise?.host : nil
        let taken = invitation.members.filter {
            $0.key != literal && $0.key != previous && invitation.alive?.contains($0.value) != false
        }
        var fallback = ClusterNode.defaultName(bind: nil)
        if origin == .clone, fallback == invitation.node {
            fallback += "-" + (literal.split(whereSeparator: ".:".contains).last ?? "2")
        }
        let predecessor =
            isRestoring ? invitation.node : invitation.members[literal].flatMap { $0 == invitation.node ? nil : $0 }
        let name: String = given["name"] ?? (isRestoring ? predecessor : configured ?? predecessor) ?? fallback
        guard isRestoring || name != invitation.node && !taken.values.contains(name) else {
            throw SetupError(
                "another member is already named \(name.escaped); change this host's name, or add --name NAME"
            )
        }
        (self.address, self.name, self.otherHosts) = (address, name, hosts.filter { $0.host != address })
        (self.origin, self.hasData) = (origin, !data.isEmpty)
    }

    /// - Returns: the files, and the address to which keepalived sends VRRP.
    func plan() throws -> (files: FilePlan, partner: String?) {
        var plan = FilePlan(self.layout)
        var paths: [String: String] = [:]
        let clusterKey: String? = self.invited.value(of: "cluster-key-file")
        for file in self.invitation.files {
            let isKey: Bool = file.source == clusterKey
            let path: String = isKey ? self.layout.clusterKeyFile : self.layout.path(file.name)
            try plan.add(path, [UInt8](file.content), isKey ? .nodeWrites : .nodeReads)
            paths[file.source] = path
        }
        try self.addCertificate(to: &plan)
        let partner = try self.addKeepalived(to: &plan)
        if let text: String = self.invitation.yaml {
            var yaml: SettingsText = self.adapt(text, paths)
            for key in SettingsText.hostKeys where !self.isRestoring { yaml.setLine("\(key):", to: nil) }
            try plan.add(self.layout.settingsFile, yaml.text)
        }
        var host: [String: String] = ["name": self.name]
        let own: Settings? = self.isRestoring ? self.invited : self.origin == .site ? self.current : nil
        for key in ["zone", "advertise"] { host[key] = self.given[key] ?? own?.given(key) }
        // An advertised address from the previous join list is replaced by the host's new address. Any other was chosen
        // by the operator, and is kept.
        let advertised = own?.options.addresses.advertise?.host
        if self.given["advertise"] == nil, advertised != self.address,
            own?.options.cluster.join.contains(where: { $0.host == advertised }) == true
        {
            host["advertise"] = nil
        }
        if host["advertise"] == nil { host["advertise"] = self.address.flatMap(HostNetwork.literal)?.ipAddress }
        try plan.addEnvironment(host, to: self.adapt(self.invitation.environment, paths).text)
        return (plan, partner)
    }

    private func addKeepalived(to plan: inout FilePlan) throws -> String? {
        guard let keepalived else { return nil }
        guard !self.isRestoring else {
            let isListed = self.otherHosts.contains { $0.host == keepalived.partner }
            let own = [keepalived.source, isListed ? self.address : nil]
            return try keepalived.add(to: &plan, own: own, partner: [keepalived.partner], self.network)
        }
        let (member, program) = (self.invitation.node.escaped, ProgramName.current)
        let hosts = [self.invitation.address, self.address].compactMap(\.self).joined(separator: ",")
        guard self.otherHosts.count == 1, self.network.has(keepalived.partner) else {
            throw SetupError(
                """
                a virtual address has exactly two hosts, and \(member) shares it with \(keepalived.partner.escaped). To \
                make this host its partner, run "\(program) init --force --hosts \(hosts)" there and invite it again; \
                for more hosts, use a load balancer
                """
            )
        }
        return try keepalived.add(
            to: &plan,
            own: [keepalived.partner],
            partner: [keepalived.source, self.otherHosts[0].host].compactMap(\.self)
                + (self.invitation.addresses ?? []),
            self.network
        )
    }

    private func adapt(_ original: String, _ paths: [String: String]) -> SettingsText {
        var text = SettingsText(original)
        text.replace(paths)
        if let old: String = self.invitation.address, let new: String = self.address {
            text.replace([old: new], onLinesWith: "bind")
        }
        return text
    }

    private func file(_ key: String) -> Invitation.File? {
        let path: String? = self.invited.value(of: key)
        return self.invitation.files.first { $0.source == path }
    }

    /// Replaces the member's certificate in the plan, unless that is valid for this host too.
    private func addCertificate(to plan: inout FilePlan) throws {
        guard let certificate: Invitation.File = self.file("tls-cert"), let key: Invitation.File = self.file("tls-key")
        else {
            guard self.given["tls-cert"] == nil else {
                throw SetupError("the invitation does not set tls-cert; omit --tls-cert")
            }
            return
        }
        let (path, keyPath): (String, String) = (self.layout.path(certificate.name), self.layout.path(key.name))
        var sources: [String] = ["tls-cert", "tls-key"].compactMap { self.given[$0] }
        if sources.isEmpty {
            guard var scope = SiteCA.Scope(ofCertificate: String(decoding: certificate.content, as: UTF8.self))
            else {
                return
            }
            let member: [String] = [self.invitation.node, self.invitation.address].compactMap(\.self)
            let own: [String] = [self.name, self.address].compactMap(\.self)
            if let ca = SiteCA(
                certificate: self.invitation.caCertificate,
                key: self.invitation.caKey
            ) {
                // The new certificate keeps the validity dates of the member's, because a new host may not know the
                // time yet.
                scope.names = scope.names.subtracting(SiteCA.Scope.names(member)).union(
                    SiteCA.Scope.names(own)
                )
                // All hosts share one private key, so that a device that pins the public key can connect after a
                // failover.
                return try ca.add(
                    to: &plan,
                    host: self.name,
                    scope,
                    certificatePath: path,
                    keyPath: keyPath,
                    sharedKey: SiteKey(text: String(decoding: key.content, as: UTF8.self))
                )
            }
            guard scope.covers(anyOf: member), !scope.covers(anyOf: own) else { return }
            sources = ["tls-cert", "tls-key"].compactMap(self.current.value(of:))
        }
        guard sources.count == 2 else {
            throw SetupError("this host needs its own certificate; add --tls-cert FILE --tls-key FILE")
        }
        try plan.add(path, SiteLayout.read(sources[0]))
        try plan.add(keyPath, SiteLayout.read(sources[1]))
    }
}
