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

    private let invitation: Invitation
    private let layout: SiteLayout
    private let network: HostNetwork
    private let given: [String: String]
    /// The inviting member's settings, and those that this host has now.
    private let invited: Settings
    private let current: Settings
    /// Nil if the site has one host.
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
            "give it one of them, or add its address to \"join\" in the settings of \(invitation.node.escaped) and invite it again"
        let address: String? =
            hosts.isEmpty ? nil : try self.network.ownAddress(among: hosts.map(\.host), advice: advice)
        let literal: String = address.flatMap { HostNetwork.resolve($0)?.ipAddress } ?? ""
        let isRestoring: Bool = address == invitation.address
        let predecessor: String? = isRestoring ? invitation.node : invitation.members[literal]
        let name: String =
            given["name"] ?? self.current.options.cluster.name ?? predecessor ?? ClusterNode.defaultName(bind: nil)
        guard
            isRestoring
                || name != invitation.node && !invitation.members.contains(where: { $0 != literal && $1 == name })
        else {
            throw SetupError(
                "another member is already named \(name.escaped); change this host's name, or add --name NAME"
            )
        }
        (self.address, self.name, self.otherHosts) = (address, name, hosts.filter { $0.host != address })
    }

    func plan() throws -> FilePlan {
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
        try self.keepalived?.add(to: &plan, otherHosts: self.otherHosts.map(\.host), self.network)
        if let text: String = self.invitation.yaml {
            var yaml: SettingsText = self.adapt(text, paths)
            for key in SettingsText.hostKeys where !self.isRestoring { yaml.setLine("\(key):", to: nil) }
            try plan.add(self.layout.settingsFile, yaml.text)
        }
        var host: [String: String] = ["name": self.name]
        let own: Settings = self.isRestoring ? self.invited : self.current
        for key in ["zone", "advertise"] {
            host[key] = self.given[key] ?? own.sources[key].flatMap { _ in own.value(of: key) }
        }
        if host["advertise"] == nil { host["advertise"] = self.address.flatMap(HostNetwork.literal)?.ipAddress }
        try plan.addEnvironment(host, to: self.adapt(self.invitation.environment, paths).text)
        return plan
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
            guard var scope = SiteAuthority.Scope(ofCertificate: String(decoding: certificate.content, as: UTF8.self))
            else {
                return
            }
            let member: [String] = [self.invitation.node, self.invitation.address].compactMap(\.self)
            let own: [String] = [self.name, self.address].compactMap(\.self)
            if let authority = SiteAuthority(
                certificate: self.invitation.authorityCertificate,
                key: self.invitation.authorityKey
            ) {
                // The dates are the member's, because a new host may not know the time yet.
                scope.names = scope.names.subtracting(SiteAuthority.Scope.names(member)).union(
                    SiteAuthority.Scope.names(own)
                )
                // All hosts have one key, so that a device that pins it can connect after a failover.
                return try authority.add(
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
