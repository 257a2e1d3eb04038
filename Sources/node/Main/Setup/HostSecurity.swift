import Dunlin

/// Secures a host that has settings, but has not been set up as a site.
struct HostSecurity {
    private let current: Settings
    private let layout: SiteLayout

    /// Returns nil for a site, in which `init` changes only what its flags name. A site has the certificate that `init`
    /// or `join` has written, the security of the mosquitto that it replaced, or both logins and TLS.
    init?(_ current: Settings, _ existing: ExistingSettings?, _ layout: SiteLayout) {
        guard let existing, !existing.isConverted, current.given("tls-cert") != layout.path("server.pem"),
            !Self.hasLogins(current) || !Self.hasTLS(current)
        else { return nil }
        (self.current, self.layout) = (current, layout)
    }

    var needsCertificate: Bool { self.current.sources["tls-cert"] == nil }
    var needsClusterKey: Bool { !self.current.options.cluster.hasKey }
    var needsUsers: Bool { !Self.hasLogins(self.current) }

    /// The settings of a new site that the host neither has nor replaces by others.
    var additions: [(key: String, values: [String])] {
        InitialSettings(hosts: [], self.layout).settings.filter { key, _ in
            if key == "users", !self.needsUsers || self.current.sources[key] != nil { return false }
            return key == "cluster-key-file" ? self.needsClusterKey : self.current.sources[key] == nil
        }
    }

    /// Throws if an earlier setting would leave the host open. The flags of this command may do so.
    func requireSecured(_ result: Settings, flags: Set<String>) throws(SetupError) {
        var causes: [String] = Self.hasLogins(result) ? [] : ["users"]
        if !Self.hasTLS(result) { causes.append("mqtts-port") }
        for listener in result.options.enabledListeners
        where (listener.anonymous ?? result.options.access.anonymous ?? .nobody) != .nobody {
            causes.append(listener.anonymous == nil ? "anonymous" : listener.title(of: "anonymous"))
        }
        guard let key: String = causes.first(where: { !flags.contains($0) }) else { return }
        let source: String = self.current.sources[key]?.description ?? "in the settings file"
        throw SetupError(
            """
            the setting \(key) (\(source)) would leave this host without logins or TLS, so nothing was changed; remove \
            it to secure the host\(key.contains(".") ? "" : ", or repeat it as the flag --\(key) to keep it")
            """
        )
    }

    private static func hasLogins(_ settings: Settings) -> Bool {
        let options: NodeOptions = settings.options
        return options.access.authenticates || options.hasPasswordFiles || options.requiresCertificates
    }

    private static func hasTLS(_ settings: Settings) -> Bool {
        settings.options.enabledListeners.contains(where: \.transport.isSecure)
    }
}
