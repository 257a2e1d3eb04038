import Dunlin
import Support

/// A `connection` section of mosquitto as a bridge, with mosquitto's defaults made explicit.
struct TranslatedBridge {
    private static let defaultPort: Int = 1883
    private static let defaultRetrySeconds: Int = 30
    private static let keepAliveSecondsMin: Int = 5

    private let section: MosquittoConfiguration.Section
    private(set) var configuration: BridgeConfiguration
    /// Why the bridge is written as a comment; empty if it is enabled.
    private(set) var obstacles: [String] = []
    private(set) var notes: [(line: MosquittoLine, text: String)] = []
    /// The lines that name the certificate and key files in use.
    private(set) var fileLines: [MosquittoLine] = []

    /// - Parameter earlier: The preceding bridges, whose names and remote sessions are taken.
    init(_ section: MosquittoConfiguration.Section, hostName: String, after earlier: [TranslatedBridge]) {
        let original: String = section["connection"]?.word ?? ""
        self.section = section
        self.configuration = BridgeConfiguration(
            name: Self.name(for: original, taken: Set(earlier.map(\.configuration.name))),
            to: [],
            clientID: section["remote_clientid"]?.value ?? "\(hostName).\(original)"
        )
        if self.configuration.name != original { self.note("connection", "renamed to \(self.configuration.name)") }
        if section["remote_clientid"] == nil {
            self.note("connection", "client-id contains this host's name; correct it if mosquitto ran on another host")
        }
        self.translateTransport()
        self.translateTopics()
        self.translateCredentials()
        self.translateProtocol()
        self.translateSessions()
        self.translateRestarts()
        self.translateNotifications()
        do throws(BridgeConfigurationError) {
            let enabled: [BridgeConfiguration] = earlier.filter(\.obstacles.isEmpty).map(\.configuration)
            try BridgeConfiguration.validate(enabled + [self.configuration])
            for warning in try BridgePlan(self.configuration).warnings { self.note("connection", warning) }
        } catch {
            self.disable("connection", "\(error.key): \(error.problem)")
        }
    }

    /// The bridge's entry under `bridges`. A disabled bridge is commented out, with its password masked.
    var lines: [String] {
        let settings: [String] = BridgeYAML.lines(self.configuration, showsPassword: self.obstacles.isEmpty)
        let entry: [String] = ["\(YAMLText.item(self.configuration.name)):"] + settings.map { "  " + $0 }
        guard !self.obstacles.isEmpty else { return entry.map { "  " + $0 } }
        return self.obstacles.map { "  # This bridge is disabled: \(MosquittoNotes.shortened($0))." }
            + entry.map { "  #" + $0.escaped }
    }

    private static func name(for original: String, taken: Set<String>) -> String {
        let allowed: String = String(original.map { BridgeConfiguration.isAllowedInName($0) ? $0 : "-" })
        let base: String = allowed.isEmpty ? "bridge" : String(allowed.prefix(BridgeConfiguration.nameBytesMax))
        var name: String = base
        var number: Int = 1
        while taken.contains(name) {
            number += 1
            let suffix: String = "-\(number)"
            name = base.prefix(BridgeConfiguration.nameBytesMax - suffix.count) + suffix
        }
        return name
    }

    private mutating func note(_ option: String, _ text: String) {
        if let line: MosquittoLine = self.section[option] { self.notes.append((line, text)) }
    }

    private mutating func disable(_ option: String, _ reason: String) {
        self.obstacles.append(reason)
        self.note(option, "the bridge is disabled: \(reason)")
    }

    private func number(_ option: String) -> Int? { self.section[option].flatMap { Int($0.word) } }

    private mutating func translateTransport() {
        let section: MosquittoConfiguration.Section = self.section
        let ca: MosquittoLine? = section["bridge_cafile"] ?? section["bridge_capath"]
        let usesTLS: Bool = ca != nil || section.isOn("bridge_tls_use_os_certs") || section["bridge_psk"] != nil
        self.configuration.addresses = section.all("address").flatMap(\.words).map {
            (usesTLS ? "mqtts://" : "mqtt://") + Self.hostAndPort($0)
        }
        self.configuration.bindAddress = section["bridge_bind_address"]?.word
        guard usesTLS else {
            for option in ["bridge_certfile", "bridge_keyfile", "bridge_alpn", "bridge_insecure"] {
                self.note(option, "ignored, as in mosquitto: without bridge_cafile or bridge_capath, TLS is off")
            }
            return
        }
        self.configuration.caFile = ca?.value
        self.configuration.certificateFile = section["bridge_certfile"]?.value
        self.configuration.privateKeyFile = section["bridge_keyfile"]?.value
        self.configuration.applicationProtocols = section["bridge_alpn"].map { [$0.value] } ?? []
        self.fileLines = ["bridge_cafile", "bridge_certfile", "bridge_keyfile"].compactMap { section[$0] }
        if let ca {
            for option in ["bridge_capath", "bridge_tls_use_os_certs"]
            where option != ca.option && section[option]?.isOn != false {
                self.note(option, "ignored: only \(ca.option) is trusted; add any missing authorities to it")
            }
        }
        if section["bridge_psk"] != nil {
            self.disable("bridge_psk", "TLS-PSK is not supported; use a password or a client certificate")
        }
        if section.isOn("bridge_insecure") {
            self.disable("bridge_insecure", "certificates are always verified; set tls-name to the certificate's name")
        }
    }

    /// mosquitto reads the port after the last colon, even in an IPv6 address, and assumes 1883 even with TLS.
    private static func hostAndPort(_ address: String) -> String {
        guard let colon: String.Index = address.lastIndex(of: ":"), !address.hasSuffix("]") else {
            return "\(address):\(Self.defaultPort)"
        }
        let host: Substring = address[..<colon]
        return host.contains(":") && !host.hasPrefix("[") ? "[\(host)]\(address[colon...])" : address
    }

    private mutating func translateTopics() {
        var topics: [MosquittoTopic] = []
        for line in self.section.all("topic") {
            do throws(MosquittoTopic.Invalid) {
                topics.append(try MosquittoTopic(line.value))
            } catch {
                self.notes.append((line, "not forwarded: \(error.reason)"))
            }
        }
        MosquittoTopic.addRules(for: topics, to: &self.configuration)
        self.configuration.upgradesQoS = false
        self.configuration.forwardsRetain = self.section["bridge_outgoing_retain"]?.isOn ?? true
    }

    private mutating func translateCredentials() {
        self.configuration.userName = self.section["remote_username"]?.value
        guard self.configuration.userName != nil || self.section["bridge_protocol_version"]?.word == "mqttv50" else {
            return self.note("remote_password", "ignored: MQTT 3 does not allow a password without remote_username")
        }
        self.configuration.password = self.section["remote_password"]?.value
    }

    private mutating func translateProtocol() {
        switch self.section["bridge_protocol_version"]?.word {
        case "mqttv31": self.configuration.version = .v31
        case "mqttv311", nil: self.configuration.version = .v311
        case "mqttv50":
            // mosquitto falls back to MQTT 3.1.1, which cannot send a password without a user name.
            let needsMQTT5: Bool = self.configuration.userName == nil && self.configuration.password != nil
            self.configuration.version = needsMQTT5 ? .v5 : .automatic
        default: self.disable("bridge_protocol_version", "the protocol version must be mqttv31, mqttv311 or mqttv50")
        }
        self.configuration.triesBridgeProtocol = self.section["try_private"]?.isOn ?? true
        self.configuration.maximumPacketSize = self.section["bridge_max_packet_size"]?.limit.flatMap { Int($0) }
        if let seconds: Int = self.number("keepalive_interval") {
            self.configuration.keepAlive = .seconds(max(seconds, Self.keepAliveSecondsMin))
        }
    }

    private mutating func translateSessions() {
        let isClean: Bool = self.section.isOn("cleansession")
        if isClean { self.configuration.sessionExpiry = .zero }
        if self.section["local_cleansession"]?.isOn ?? isClean { self.configuration.queueBytes = 0 }
        guard let seconds: Int = self.number("bridge_session_expiry_interval") else { return }
        guard !isClean, self.section["bridge_protocol_version"]?.word == "mqttv50" else {
            return self.note("bridge_session_expiry_interval", "ignored: it needs mqttv50 and cleansession false")
        }
        self.configuration.sessionExpiry = .seconds(seconds)
    }

    private mutating func translateRestarts() {
        // The value is either a constant retry delay, or the initial and maximum delays of a backoff.
        let pauses: [Int] = self.section["restart_timeout"]?.words.prefix(2).compactMap { Int($0) } ?? []
        self.configuration.maximumRetry = .seconds(max(pauses.max() ?? Self.defaultRetrySeconds, 1))
        if let type: String = self.section["start_type"]?.word, type != "automatic" {
            self.disable("start_type", "only start_type automatic is supported; enable it if it may stay connected")
        }
    }

    private mutating func translateNotifications() {
        guard self.section["notifications"]?.isOn != false else { return }
        let standard: String = "$SYS/broker/connection/\(self.configuration.clientID)/state"
        let topic: String = self.section["notification_topic"]?.value ?? standard
        // The standard topic is always published locally.
        if topic != standard { self.configuration.localStateTopic = topic }
        if !self.section.isOn("notifications_local_only") { self.configuration.stateTopic = topic }
    }
}
