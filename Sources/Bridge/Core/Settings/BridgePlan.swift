package import DunlinClient
import Protocol
import Support

/// A validated bridge configuration with everything that is derived from it.
package struct BridgePlan: Sendable {
    /// The settings, with the service resolved and the connection parameters adjusted to it.
    package let configuration: BridgeConfiguration
    package let servers: [ServerAddress]
    /// The rules, with their QoS lowered to `limits.maximumQoS`.
    package let rules: BridgeRules
    package var limits: BridgeLimits
    /// Settings that are valid but may not do what was intended.
    package let warnings: [String]
    /// A checksum that is equal on nodes with equivalent settings. It excludes the password, file paths and the source
    /// address.
    package let fingerprint: String

    package init(_ configuration: BridgeConfiguration) throws(BridgeConfigurationError) {
        try configuration.validate()
        let servers: [ServerAddress] = try configuration.servers()
        let service: BridgeConfiguration.Service = configuration.resolvedService(servers)
        let adjusted: BridgeConfiguration = configuration.adjusted(for: service)
        let limits: BridgeLimits = BridgeLimits(configuration, service: service)
        let rules: BridgeRules = BridgeRules(configuration, maximumQoS: limits.maximumQoS)
        self.configuration = adjusted
        self.servers = servers
        self.limits = limits
        self.rules = rules
        self.warnings =
            Self.serviceWarnings(configuration, service, limits) + Self.connectionWarnings(adjusted, servers, rules)
        self.fingerprint = Self.fingerprint(adjusted, servers)
    }

    /// A bridge with `batch-time` is meant to save bytes. Level 9 saves up to a sixth more than level 1, for about four
    /// times the CPU time.
    package var compressionLevel: Int32 { self.configuration.batchTime > .zero ? 9 : 1 }

    private static func serviceWarnings(
        _ wanted: BridgeConfiguration,
        _ service: BridgeConfiguration.Service,
        _ limits: BridgeLimits
    ) -> [String] {
        let rules: [BridgeRule] = wanted.outgoing + wanted.incoming + wanted.both
        let highest: QoS = rules.map(\.qos).max() ?? .atMostOnce
        let values: [(key: String, wanted: Int?, used: Int?)] = [
            ("qos", Int(highest.rawValue), Int(min(highest, limits.maximumQoS).rawValue)),
            ("keep-alive", wanted.keepAlive.settingSeconds, wanted.adjusted(for: service).keepAlive.settingSeconds),
            ("message-rate", wanted.messageRate, limits.messageRate),
            ("max-inflight", wanted.maximumInflight, limits.inflight),
            ("max-packet-size", wanted.maximumPacketSize, limits.packetSize),
        ]
        var warnings: [String] = []
        for case (let key, let wanted?, let used?) in values where wanted != used {
            warnings.append("service \(service.rawValue) does not allow \(key) \(wanted); using \(used)")
        }
        let filters: Int = Set((wanted.incoming + wanted.both.map(\.reversed)).map(\.topics)).count
        if let limit: Int = limits.subscriptions, filters > limit {
            warnings.append(
                "service \(service.rawValue) allows \(limit) subscriptions; combine the \(filters) incoming rules with wildcards"
            )
        }
        return warnings
    }

    private static func connectionWarnings(
        _ configuration: BridgeConfiguration,
        _ servers: [ServerAddress],
        _ rules: BridgeRules
    ) -> [String] {
        var warnings: [String] = []
        let usesMQTT3: Bool = configuration.version == .v311 || configuration.version == .v31
        if rules.mayEcho, usesMQTT3, !configuration.triesBridgeProtocol {
            warnings.append(
                """
                incoming and outgoing rules overlap, so the remote broker echoes these messages once; use MQTT 5, \
                try-private or separate topics
                """
            )
        }
        if Set(servers.map(\.isEncrypted)).count > 1 {
            warnings.append("only some addresses use TLS; the others receive credentials and messages unencrypted")
        }
        let hasQoS2: Bool = (rules.outgoing.filters + rules.incoming.filters).contains { $0.qos == .exactlyOnce }
        if hasQoS2, configuration.sessionExpiry == .zero {
            warnings.append(
                "with session-expiry 0, QoS 2 messages can be lost or duplicated when the connection breaks; raise it"
            )
        }
        return warnings
    }

    /// Computes `fingerprint`. Nodes of different releases compare the result, so a new setting may contribute only
    /// when it differs from its default.
    private static func fingerprint(_ settings: BridgeConfiguration, _ servers: [ServerAddress]) -> String {
        let texts: [String?] = [
            settings.name, settings.clientID, settings.userName, settings.serverName, settings.version.rawValue,
            settings.queueFull.rawValue, settings.stateTopic, settings.localStateTopic, settings.service?.rawValue,
        ]
        let numbers: [Int?] = [
            settings.keepAlive.settingSeconds, settings.sessionExpiry.settingSeconds, settings.queueBytes,
            settings.queueAge?.settingSeconds,
            settings.maximumInflight, settings.maximumPacketSize, settings.messageRate,
            settings.maximumRetry.settingSeconds,
            settings.acknowledgementTimeout.settingSeconds,
        ]
        let flags: [Bool] = [settings.upgradesQoS, settings.forwardsRetain, settings.triesBridgeProtocol]
        var groups: [[String]] = [settings.applicationProtocols, Set(settings.nodes).sorted()]
        groups.append(texts.map { $0 ?? "" })
        groups.append(numbers.map { $0?.description ?? "" })
        groups.append(flags.map(\.description))
        // The query of a WebSocket URL may contain a token.
        groups.append(servers.map { String($0.description.prefix { $0 != "?" }) })
        for rules in [settings.outgoing, settings.incoming, settings.both] {
            groups.append(
                rules.flatMap { [$0.topics, $0.destination ?? $0.topics, $0.qos.rawValue.description] + $0.except }
            )
        }
        if let topic: String = settings.healthTopic { groups.append([topic]) }
        if settings.service == .generic, !settings.usesCompression { groups.append(["uncompressed"]) }
        if settings.batchTime != .zero { groups.append(["batch", "\(settings.batchTime)"]) }
        let urgent: [String] = (settings.outgoing + settings.both).filter(\.isUrgent).map(\.topics)
        if !urgent.isEmpty { groups.append(["urgent"] + urgent) }
        let text: String = groups.map { $0.map { "\($0.utf8.count):\($0)" }.joined() }.joined(separator: ";")
        return String(CRC32.checksum(text.utf8), radix: 16)
    }
}
