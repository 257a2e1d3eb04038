import Dunlin
import DunlinClientCommands
import Support

extension NodeOptions {
    /// The listeners that have flags. WebSocket is on by default, and must not be more exposed than plain MQTT.
    var flagListeners: [ListenerSettings] {
        var (ws, wss): (ListenerSettings, ListenerSettings) = (self.wsListener.settings, self.wssListener.settings)
        ws.bind = ws.bind ?? self.confining(self.mqttListener.mqttBind)
        wss.bind = wss.bind ?? self.confining(self.mqttsListener.mqttsBind)
        return [self.mqttListener.settings, self.mqttsListener.settings, ws, wss]
    }

    /// Returns a listener's address if fewer hosts can reach it than can reach `--bind`.
    private func confining(_ address: BindAddress?) -> BindAddress? {
        func reach(_ host: String?) -> Int {
            guard let host, !["0.0.0.0", "::"].contains(host) else { return 2 }
            return ClusterNodeConfiguration.isLoopback(host) ? 0 : 1
        }
        return reach(address?.host) < reach(self.addresses.bind?.host) ? address : nil
    }

    /// The address to which the operator has confined the clients, if any.
    var clientHost: String? {
        if let host: String = self.confining(self.mqttListener.mqttBind)?.host {
            // The cluster ports cannot listen on a network interface by its name.
            return HostNetwork.literal(host) == nil ? "127.0.0.1" : host
        }
        let isLocal: Bool = self.enabledListeners.allSatisfy {
            $0.listed?.socket != nil || $0.bind.map { ClusterNodeConfiguration.isLoopback($0.host) } == true
        }
        return isLocal && !self.enabledListeners.isEmpty ? "127.0.0.1" : nil
    }

    /// The listeners for MQTT clients, in the order of the `ready` line.
    var listenerSettings: [ListenerSettings] { self.flagListeners + self.listed.map(\.settings) }

    /// The enabled listeners, for the broker's configuration.
    ///
    /// - Parameter anyAddress: the host's wildcard address.
    func brokerListeners(anyAddress: String) -> [BrokerConfiguration.Listener] {
        self.listenerSettings.compactMap { settings in
            guard case .number(let port) = self.port(settings) else { return nil }
            let listed = settings.listed
            let path = (listed?.wsPath ?? self.wsListener.wsPath).path
            let origins = listed?.wsOrigin ?? self.wsListener.wsOrigin
            let wildcard: String = listed?.ipVersion?.wildcard ?? anyAddress
            var listener = BrokerConfiguration.Listener(
                name: settings.name,
                host: (settings.bind ?? self.addresses.bind)?.host ?? wildcard,
                port: port,
                tls: self.tlsOptions(of: settings)?.listenerOptions,
                webSocket: settings.transport.isWebSocket
                    ? .init(path: path, allowedOrigins: origins.isEmpty ? nil : origins) : nil,
                acceptsProxyProtocol: settings.proxyProtocol
            )
            listener.anonymous = (settings.anonymous ?? self.access.anonymous)?.policy
            listener.ipVersion = listed?.ipVersion?.version
            listener.passwordFile = listed?.passwordFile?.file ?? .inherited
            listener.aclFile = listed?.aclFile?.file ?? .inherited
            listener.maximumConnections = settings.maxConnections.count
            listener.connectRate = (listed?.connectRate ?? self.limits.connectRate).rate
            listener.socketPath = listed?.socket
            listener.mountPoint = listed?.mountPoint
            (listed?.clients ?? self.clients).apply(to: &listener)
            return listener
        }
    }

    /// A warning for each WebSocket origin with a wildcard, which matches no page. Existing configurations may have
    /// such an origin. An error would keep their nodes from starting, and wildcard matching would admit pages that are
    /// refused now.
    var originWarnings: [String] {
        let origins = Set(self.wsListener.wsOrigin + self.listed.flatMap(\.wsOrigin))
        return origins.filter { $0.contains("*") }.sorted().map {
            """
            ws-origin '\($0.escaped)' matches no page, because wildcards are not supported; list each origin, or remove \
            ws-origin to allow all origins on listeners that require a login
            """
        }
    }

    /// Nil for a listener without TLS.
    private func tlsOptions(of settings: ListenerSettings) -> TLSOptions? {
        settings.transport.isSecure ? settings.listed?.tls ?? self.tls : nil
    }

    /// Whether a listener serves only clients with a certificate.
    var requiresCertificates: Bool {
        self.listenerSettings.contains { self.tlsOptions(of: $0)?.tlsClientCertificates == .required }
    }

    /// A listener's port, or its default.
    func port(_ settings: ListenerSettings) -> Port {
        settings.port
            ?? (settings.transport.isSecure && self.tls.listenerOptions == nil
                ? .off : .number(settings.transport.standardPort))
    }

    /// Listeners that lack a certificate, and certificates that no listener uses.
    var listenerConflicts: [String] {
        let secure = self.listenerSettings.filter(\.transport.isSecure)
        guard self.tls.listenerOptions != nil else {
            return secure.compactMap { settings in
                guard case .number? = settings.port, settings.listed == nil else { return nil }
                return "\(settings.name)-port needs a certificate: set tls-cert and tls-key"
            }
        }
        guard secure.allSatisfy({ self.port($0) == .off }) else { return [] }
        return self.tls.dependents.map {
            "\($0) has no effect with mqtts-port off and wss-port off: turn one of them on"
        }
    }

    /// Names and sockets that more than one listener uses.
    var nameConflicts: [String] {
        var seen: Set<String> = []
        return self.listenerSettings.filter { self.port($0) != .off }
            .flatMap { ["the name \($0.name)", $0.listed?.socket.map { "the socket \($0)" }].compactMap(\.self) }
            .filter { !seen.insert($0).inserted }.map { "two listeners have \($0): change one of them" }
    }

    /// Listeners that cannot be open at the same time.
    var portConflicts: [String] {
        let host: String? = self.addresses.bind?.host
        var all: [PortClaim] = self.listenerSettings.map { settings in
            PortClaim(
                key: settings.title(of: "port"),
                port: self.port(settings),
                host: settings.bind?.host ?? host,
                ipVersion: settings.listed?.ipVersion
            )
        }
        if self.addresses.gossipPort != .off {
            all.append(PortClaim(key: "gossip-port", port: self.addresses.gossipPort, host: host))
            all.append(PortClaim(key: "link-port", port: self.addresses.linkPort, host: host))
        }
        all.append(PortClaim(key: "console-port", port: self.consolePort, host: self.consoleHost))
        let fixed: [PortClaim] = all.filter { $0.port != .off && $0.port != .number(0) }
        return fixed.indices.compactMap { index -> String? in
            let claim: PortClaim = fixed[index]
            guard let earlier: PortClaim = fixed[..<index].first(where: { $0.conflicts(with: claim) }) else {
                return nil
            }
            return "\(claim.key) and \(earlier.key) are both \(claim.port.defaultValueDescription): use different ports"
        }
    }

    /// The listeners that are not turned off.
    var enabledListeners: [ListenerSettings] { self.listenerSettings.filter { self.port($0) != .off } }

    /// Whether the node or any listener has a password file.
    var hasPasswordFiles: Bool {
        self.access.passwordFile != nil || self.enabledListeners.contains { self.hasPasswordFile($0) }
    }

    /// Whether the node or any listener has an ACL file.
    var hasACLFiles: Bool {
        if self.access.aclFile != nil { return true }
        return self.enabledListeners.contains { $0.listed?.aclFile?.file.resolved(nil) != nil }
    }

    private func hasPasswordFile(_ settings: ListenerSettings) -> Bool {
        let file: BrokerConfiguration.Listener.AccessFile = settings.listed?.passwordFile?.file ?? .inherited
        return file.resolved(self.access.passwordFile?.path) != nil
    }

    /// Listeners that would refuse every client.
    var anonymousConflicts: [String] {
        let namesClients = self.listenerSettings.contains { self.tlsOptions(of: $0)?.namesClients == true }
        guard !self.access.authenticatesWithoutPasswordFile, !namesClients else { return [] }
        if self.hasPasswordFiles {
            return self.enabledListeners.compactMap { settings -> String? in
                let needsCertificate: Bool = self.tlsOptions(of: settings)?.tlsClientCertificates == .required
                let standard: AnonymousClients = needsCertificate ? .everyone : .nobody
                let anonymous: AnonymousClients = settings.anonymous ?? self.access.anonymous ?? standard
                guard anonymous == .nobody, !self.hasPasswordFile(settings) else { return nil }
                return """
                    listener \(settings.name) has no password file and refuses anonymous clients: set password-file, \
                    or set \(settings.title(of: "anonymous")) to private or everyone
                    """
            }
        }
        let keys = self.listenerSettings.compactMap { settings -> String? in
            guard self.port(settings) != .off, (settings.anonymous ?? self.access.anonymous) == .nobody else {
                return nil
            }
            return settings.anonymous == nil ? "anonymous" : settings.title(of: "anonymous")
        }
        return keys.enumerated().filter { keys.firstIndex(of: $1) == $0 }.map {
            "\($1) is set to nobody but no authentication is configured, so every client would be refused: "
                + "set users, password-file, auth-url or a JWT key, or change \($1)"
        }
    }
}
