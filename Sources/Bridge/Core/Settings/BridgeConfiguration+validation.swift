import DunlinClient
import NIOCore
import Protocol
import Support

extension BridgeConfiguration {
    package static let countMax: Int = 100
    package static let nameBytesMax: Int = 64
    /// The maximum number of rules in each of `out`, `in` and `both`.
    package static let rulesMax: Int = 1000
    private static let listItemsMax: Int = 100
    private static let clientIDBytesMax: Int = 1024
    private static let queueBytesMin: Int = 1024
    private static let queryAdvice: String = "an address with a query must have the form wss://host/path?query"

    /// Checks the settings without reading files or resolving host names.
    public func validate() throws(BridgeConfigurationError) {
        try self.validateName()
        let servers: [ServerAddress] = try self.servers()
        try self.validateClientID()
        try self.validateRules()
        try self.validateTexts()
        try self.validateCredentials()
        try self.validateProxy()
        try self.validateTLS(servers)
        try self.validateNumbers()
        try self.validateStateTopics()
        if let address: String = self.bindAddress, (try? SocketAddress(ipAddress: address, port: 0)) == nil {
            throw self.invalid("bind", "\"\(address.logged)\" is not an IP address; use an address of this host")
        }
        if self.resolvedService(servers) == .iotHub, self.version != .automatic, self.version != .v311 {
            throw self.invalid("version", "Azure IoT Hub requires MQTT 3.1.1; remove this setting")
        }
    }

    /// Checks each bridge. Also checks that no two bridges have the same name or would share a session at a remote
    /// broker, and that no message would circulate between them.
    public static func validate(_ all: [BridgeConfiguration]) throws(BridgeConfigurationError) {
        guard all.count <= Self.countMax else {
            throw all[Self.countMax].invalid("name", "a node supports up to \(Self.countMax) bridges; remove some")
        }
        var names: Set<String> = []
        var owners: [String: String] = [:]
        for bridge in all {
            try bridge.validate()
            guard names.insert(bridge.name).inserted else {
                throw bridge.invalid("name", "another bridge has the same name; rename one of them")
            }
            for server in try bridge.servers() {
                let session: String = "\(server.host.lowercased()) \(server.port) \(bridge.clientID)"
                if let owner: String = owners.updateValue(bridge.name, forKey: session), owner != bridge.name {
                    throw bridge.invalid(
                        "client-id",
                        """
                        bridge \(owner) uses the same client ID at \(server.host.logged), so they would disconnect \
                        each other; give each its own client-id
                        """
                    )
                }
            }
        }
        try SettingsLoop.refuse(in: all)
    }

    package static func isAllowedInName(_ character: Character) -> Bool {
        character.isASCII && (character.isLetter || character.isNumber || "._-".contains(character))
    }

    /// The parsed addresses.
    func servers() throws(BridgeConfigurationError) -> [ServerAddress] {
        guard !self.addresses.isEmpty else {
            throw self.invalid("to", "the remote broker's address is required, such as mqtts://hq.example.org")
        }
        guard self.addresses.count <= Self.listItemsMax else {
            throw self.invalid("to", "list at most \(Self.listItemsMax) addresses")
        }
        var servers: [ServerAddress] = []
        for (index, text) in self.addresses.enumerated() {
            let server: ServerAddress
            do throws(MQTTError) {
                server = try ServerAddress(text)
            } catch {
                throw self.invalid("to", index, Self.problem(ofAddress: text, error))
            }
            guard server.transport != .unixSocket else {
                throw self.invalid("to", index, "Unix sockets are not supported; use an mqtt, mqtts, ws or wss URL")
            }
            guard text.unicodeScalars.allSatisfy({ $0.isVisible && $0 != " " }) else {
                throw self.invalid("to", index, "remove the spaces and control characters from the address")
            }
            guard !server.host.contains("?") else { throw self.invalid("to", index, Self.queryAdvice) }
            servers.append(server)
        }
        return servers
    }

    /// Describes what is wrong with an address. The parser's message quotes the address, so that message is not used if
    /// the address may contain a password or token.
    private static func problem(ofAddress text: String, _ error: MQTTError) -> String {
        if text.contains("@") { return "an address cannot contain credentials; set user and password-file instead" }
        if text.contains("?") { return Self.queryAdvice }
        return error.description.escaped
    }

    func invalid(_ key: String, _ problem: String) -> BridgeConfigurationError {
        BridgeConfigurationError(bridge: self.name, key: key, problem: problem)
    }

    private func invalid(_ key: String, _ index: Int, _ problem: String) -> BridgeConfigurationError {
        BridgeConfigurationError(bridge: self.name, key: key, index: index, problem: problem)
    }

    private func validateName() throws(BridgeConfigurationError) {
        guard (1...Self.nameBytesMax).contains(self.name.utf8.count), self.name.allSatisfy(Self.isAllowedInName) else {
            throw self.invalid(
                "name",
                "a bridge's name must consist of 1 to \(Self.nameBytesMax) letters, digits, dots, hyphens or underscores"
            )
        }
    }

    private func validateClientID() throws(BridgeConfigurationError) {
        guard !self.clientID.isEmpty else {
            throw self.invalid("client-id", "a client ID is required; choose one that is unique at the remote broker")
        }
        // The identifier becomes part of the state topic under $SYS.
        guard self.clientID.utf8.count <= Self.clientIDBytesMax, TopicName.isValid(self.clientID) else {
            throw self.invalid("client-id", "use at most \(Self.clientIDBytesMax) bytes, without +, # or NUL")
        }
    }

    private func validateRules() throws(BridgeConfigurationError) {
        let lists: [(direction: BridgeRule.Direction, rules: [BridgeRule])] = [
            (.outgoing, self.outgoing), (.incoming, self.incoming), (.both, self.both),
        ]
        guard lists.contains(where: { !$0.rules.isEmpty }) || self.healthTopic != nil else {
            throw self.invalid("out", "at least one rule is required; add a filter such as plant/# to out, in or both")
        }
        for (direction, rules) in lists {
            guard rules.count <= Self.rulesMax else {
                throw self.invalid(
                    direction.rawValue,
                    "list at most \(Self.rulesMax) rules; combine them with wildcards"
                )
            }
            for (index, rule) in rules.enumerated() {
                if let problem: String = rule.problem(direction) {
                    throw self.invalid(direction.rawValue, index, problem)
                }
            }
        }
    }

    private func validateTexts() throws(BridgeConfigurationError) {
        let texts: [(key: String, text: String?)] = [
            ("user", self.userName), ("password-file", self.passwordFile), ("tls-ca", self.caFile),
            ("tls-cert", self.certificateFile), ("tls-key", self.privateKeyFile), ("tls-name", self.serverName),
            ("proxy-user", self.proxyUserName), ("proxy-password-file", self.proxyPasswordFile),
        ]
        for case (let key, let text?) in texts {
            guard !text.isEmpty else { throw self.invalid(key, "the value is empty; set it or remove the setting") }
            guard text.utf8.count <= UInt16.max, !text.utf8.contains(0) else {
                throw self.invalid(key, "use at most \(UInt16.max) bytes, without NUL")
            }
        }
        for (key, names) in [("alpn", self.applicationProtocols), ("nodes", self.nodes)] {
            guard names.count <= Self.listItemsMax else {
                throw self.invalid(key, "list at most \(Self.listItemsMax) names")
            }
            if let index: Int = names.firstIndex(where: { $0.isEmpty || $0.utf8.count > UInt8.max }) {
                throw self.invalid(key, index, "each name must have 1 to \(UInt8.max) bytes")
            }
        }
    }

    private func validateCredentials() throws(BridgeConfigurationError) {
        if self.password != nil, self.passwordFile != nil {
            throw self.invalid("password", "password and password-file are both set; remove one of them")
        }
        if let password: String = self.password, password.utf8.count > UInt16.max {
            throw self.invalid("password", "use at most \(UInt16.max) bytes")
        }
        if self.password != nil || self.passwordFile != nil, self.userName == nil, self.version != .v5 {
            throw self.invalid(
                self.password == nil ? "password-file" : "password",
                "only MQTT 5 allows a password without a user name; set user, or set version to 5"
            )
        }
    }

    private func validateTLS(_ servers: [ServerAddress]) throws(BridgeConfigurationError) {
        if self.certificateSource != nil, self.privateKeySource == nil {
            throw self.invalid("tls-cert", "the certificate needs its private key; set tls-key")
        }
        if self.privateKeySource != nil, self.certificateSource == nil {
            throw self.invalid("tls-key", "the private key needs its certificate; set tls-cert")
        }
        if let name: String = self.serverName, name.utf8.count > UInt8.max {
            throw self.invalid("tls-name", "the name is too long; use the name in the certificate")
        }
        guard !servers.contains(where: \.isEncrypted) else { return }
        let settings: [(key: String, isSet: Bool)] = [
            ("tls-ca", self.caSource != nil), ("tls-cert", self.certificateSource != nil),
            ("tls-name", self.serverName != nil), ("alpn", !self.applicationProtocols.isEmpty),
        ]
        if let key: String = settings.first(where: \.isSet)?.key {
            throw self.invalid(key, "no address uses TLS; use mqtts:// or wss://, or remove this setting")
        }
    }

    private func validateNumbers() throws(BridgeConfigurationError) {
        let intervalMax: Int = Int(clamping: UInt32.max)
        try self.require("keep-alive", self.keepAlive, in: 0...65_535)
        try self.require("session-expiry", self.sessionExpiry, in: 0...intervalMax)
        try self.require("queue-age", self.queueAge, in: 1...intervalMax)
        try self.require("max-inflight", self.maximumInflight, in: 1...65_535, "messages")
        try self.require("max-packet-size", self.maximumPacketSize, in: 16...268_435_460, "bytes")
        try self.require("message-rate", self.messageRate, in: 1...10_000_000, "messages per second")
        try self.require("retry-max", self.maximumRetry, in: 1...86_400)
        try self.require("ack-timeout", self.acknowledgementTimeout, in: 1...86_400)
        guard (.zero ... .seconds(3600)).contains(self.batchTime) else {
            throw self.invalid("batch-time", "the time is out of range; use 0 to 3600 seconds")
        }
        if let bytes: Int = self.queueBytes, bytes != 0, bytes < Self.queueBytesMin || Int64(bytes) > 1 << 40 {
            throw self.invalid("queue-size", "\(bytes) bytes is out of range; use a size from 1K to 1024G, or 0")
        }
    }

    private func require(_ key: String, _ time: Duration?, in range: ClosedRange<Int>) throws(BridgeConfigurationError)
    {
        let seconds: Int? = time.map { $0 < .zero ? -(.zero - $0).settingSeconds : $0.settingSeconds }
        try self.require(key, seconds, in: range, "seconds")
    }

    private func require(
        _ key: String,
        _ value: Int?,
        in range: ClosedRange<Int>,
        _ unit: String
    ) throws(BridgeConfigurationError) {
        guard let value, !range.contains(value) else { return }
        throw self.invalid(key, "\(value) is out of range; use \(range.lowerBound) to \(range.upperBound) \(unit)")
    }

    private func validateStateTopics() throws(BridgeConfigurationError) {
        for case (let key, let topic?) in [
            ("state-topic", self.stateTopic), ("local-state-topic", self.localStateTopic),
            ("health-topic", self.healthTopic),
        ]
        where !TopicName.isValid(topic) {
            throw self.invalid(
                key,
                "\"\(topic.logged)\" is not a topic; use one without wildcards, such as site7/online"
            )
        }
        if self.healthTopic != nil, self.healthTopic == self.stateTopic {
            throw self.invalid("health-topic", "it must differ from state-topic; use one such as site7/health")
        }
        if self.localStateTopic?.hasPrefix("$bridge/") == true {
            throw self.invalid("local-state-topic", "local topics under $bridge are reserved; choose another topic")
        }
    }
}
