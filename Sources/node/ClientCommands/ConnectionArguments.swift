import ArgumentParser
import DunlinClient
import Logging
import Protocol
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The connection options of `node pub`, `node sub` and `node rr`, which match those of mosquitto's commands.
struct ConnectionArguments: ParsableArguments {
    @Option(
        name: [.customShort("h"), .customLong("host")],
        parsing: .unconditional,
        help: ArgumentHelp("Host name or IP address of the broker.", valueName: "host")
    )
    var host = "localhost"

    @Option(
        name: [.customShort("p"), .customLong("port")],
        parsing: .unconditional,
        help: "Port of the broker. (default: 1883, or 8883 with TLS)"
    )
    var port: Int?

    @Option(
        name: [.customShort("L"), .customLong("url")],
        parsing: .unconditional,
        help: ArgumentHelp(
            "Broker, credentials and topic as a URL: mqtt[s]://[user[:password]@]host[:port]/topic, or ws[s]://…",
            valueName: "url"
        )
    )
    var url: MessageURL?

    @Option(parsing: .unconditional, help: ArgumentHelp("Connect through this Unix socket.", valueName: "path"))
    var unix: String?

    @Flag(help: "Connect over WebSocket, using the path /mqtt.")
    var ws = false

    @Option(
        name: .customShort("A"),
        parsing: .unconditional,
        help: ArgumentHelp("Local address to connect from.", valueName: "address")
    )
    var localAddress: String?

    @Option(
        name: [.customShort("u"), .customLong("username")],
        parsing: .unconditional,
        help: "User name for authentication."
    )
    var userName: String?

    @Option(
        name: [.customShort("P"), .customLong("pw")],
        parsing: .unconditional,
        help: "Password for authentication."
    )
    var password: String?

    @Option(
        name: [.customShort("i"), .customLong("id")],
        parsing: .unconditional,
        help: "Client ID. (default: assigned by the broker)"
    )
    var id: String?

    @Option(
        name: [.customShort("I"), .customLong("id-prefix")],
        parsing: .unconditional,
        help: ArgumentHelp("Use this prefix followed by the process ID as the client ID.", valueName: "text")
    )
    var idPrefix: String?

    @Option(
        name: [.customShort("V"), .customLong("protocol-version")],
        parsing: .unconditional,
        help: "MQTT version: 31, 311 or 5. (default: 311, or 5 for rr and with -x or -D)"
    )
    var version: MessageVersion?

    @Flag(
        name: [.customShort("c"), .customLong("disable-clean-session")],
        help: "Use a persistent session, resuming it if it exists. Requires -i."
    )
    var keepsSession = false

    @Option(
        name: .customShort("x"),
        parsing: .unconditional,
        help: ArgumentHelp(
            "Session expiry interval in seconds; -1 never expires. (default: 0, or -1 with -c)",
            valueName: "seconds"
        )
    )
    var sessionExpiry: SessionExpiry?

    @Option(
        name: [.customShort("k"), .customLong("keepalive")],
        parsing: .unconditional,
        help: ArgumentHelp("Keep-alive interval in seconds.", valueName: "seconds")
    )
    var keepAlive = Seconds(60)

    @Option(
        name: [.customShort("q"), .customLong("qos")],
        parsing: .unconditional,
        help: ArgumentHelp("Quality of service: 0, 1 or 2.", valueName: "qos")
    )
    var qos = MessageQoS.zero

    @Option(
        name: .customShort("M"),
        parsing: .unconditional,
        help: ArgumentHelp("Maximum number of QoS 1 and 2 messages in flight.", valueName: "count")
    )
    var inflight = 1000

    @Option(
        name: [.customShort("D"), .customLong("property")],
        parsing: .unconditionalSingleValue,
        help: ArgumentHelp("Set an MQTT 5 property: <packet> <property> <value>.", valueName: "property")
    )
    var properties: [String] = []

    @Flag(
        name: [.customShort("d"), .customLong("debug")],
        help: "Print each packet to standard output and connection errors to standard error."
    )
    var isDebugging = false

    @Flag(name: .customLong("quiet"), help: "Do not print runtime errors.")
    var isQuiet = false

    @Flag(help: .hidden)
    var nodelay = false

    @OptionGroup(title: "TLS") var tls: MessageTLSArguments
    @OptionGroup(title: "Will message") var will: WillArguments

    // MARK: Derived values

    /// The topic of `--url`.
    var topic: String? { self.url?.topic }

    func validate() throws {
        if let port, !(0...65_535).contains(port) { throw ValidationError("-p must be a port number from 0 to 65535") }
        guard (0...65_535).contains(self.keepAlive.value) else {
            throw ValidationError("-k must be between 0 and 65535 seconds")
        }
        guard (1...65_535).contains(self.inflight) else { throw ValidationError("-M must be between 1 and 65535") }
        if self.id != nil, self.idPrefix != nil {
            throw ValidationError("-i and -I cannot be used together")
        }
        let isPersistent = self.keepsSession || (self.sessionExpiry?.seconds ?? 0) == .max
        if isPersistent, self.id == nil {
            throw ValidationError("a persistent session requires a client ID; specify -i")
        }
        _ = try PropertyArguments(self.properties)
    }

    /// - Parameter standard: the MQTT version to use unless the flags select or require another.
    func configuration(standard: MessageVersion) throws -> MQTTClientConfiguration {
        let properties = try PropertyArguments(self.properties)
        let needsNewest = self.sessionExpiry != nil || !properties.isEmpty
        let version = self.version ?? (needsNewest ? .v5 : standard)
        if version != .v5, needsNewest { throw ValidationError("-x and -D require MQTT 5; specify -V 5") }
        var id = self.id ?? self.idPrefix.map { "\($0)\(getpid())" } ?? ""
        // MQTT 3.1 servers do not assign client identifiers.
        if id.isEmpty, version == .v31 { id = "dunlin-\(getpid())" }
        var configuration = MQTTClientConfiguration(servers: [self.server], clientID: id)
        configuration.version = version.version
        let seconds =
            self.sessionExpiry?.seconds ?? properties.connect.sessionExpiryInterval ?? (self.keepsSession ? .max : 0)
        if seconds > 0 { configuration.session = .persistent(expiry: .seconds(seconds)) }
        configuration.startsNewSession = !self.keepsSession
        let userName: String? = self.userName ?? self.url?.userName
        var password: [UInt8]? = self.password.map { ArgumentBytes.decode($0) }
        if password == nil, let text = self.url?.password { password = Array(text.utf8) }
        if password != nil, self.tls.isExpected, !self.isSecure {
            let remedy: String =
                self.unix == nil ? "add --cafile, --capath or --tls-use-os-certs" : "replace --unix with -h"
            throw ValidationError("the password would be sent without TLS; \(remedy), or remove the TLS options")
        }
        if password != nil, userName == nil, version != .v5 {
            throw ValidationError("-P requires -u, except with MQTT 5 (-V 5)")
        }
        if userName != nil || password != nil {
            configuration.credentials = .userName(userName, password: password)
        }
        configuration.tls = try self.tls.settings
        configuration.will = try self.will.will(properties.will)
        configuration.keepAlive = .seconds(self.keepAlive.value)
        configuration.maximumInflight = self.inflight
        configuration.connectProperties = properties.connect
        if let maximum = properties.connect.receiveMaximum { configuration.receiveMaximum = maximum }
        if let maximum = properties.connect.maximumPacketSize { configuration.maximumPacketSize = Int(maximum) }
        configuration.localAddress = self.localAddress
        configuration.queue.keepsQoS0 = true
        configuration.reconnect.requiresInitialConnection = true
        configuration.connectionsPerMessageMax = 4
        let isDebugging = self.isDebugging
        configuration.logger = Logger(label: "node") { label -> any LogHandler in
            isDebugging ? StreamLogHandler.standardError(label: label) : SwiftLogNoOpLogHandler()
        }
        if isDebugging {
            configuration.logger.logLevel = .trace
            configuration.packetTrace = { line in Output.write("\(line)\n", to: STDOUT_FILENO) }
        }
        return configuration
    }

    private var isSecure: Bool {
        guard self.unix == nil else { return false }
        return self.tls.isWanted || (self.url?.isSecure ?? (self.port == 8883))
    }

    private var server: ServerAddress {
        if let unix { return ServerAddress(.unixSocket, path: unix) }
        let isWebSocket = self.ws || self.url?.isWebSocket == true
        let transport: ServerAddress.Transport =
            switch (isWebSocket, self.isSecure) {
            case (false, false): .tcp
            case (false, true): .tls
            case (true, false): .webSocket
            case (true, true): .secureWebSocket
            }
        // As in mosquitto, these defaults also apply to WebSocket.
        let defaultPort: Int = (self.url?.isSecure ?? self.isSecure) ? 8883 : 1883
        let port = self.url?.port ?? self.port ?? defaultPort
        return ServerAddress(transport, host: self.url?.host ?? self.host, port: port)
    }
}

/// The will of a command.
struct WillArguments: ParsableArguments {
    @Option(
        name: .customLong("will-topic"),
        parsing: .unconditional,
        help: ArgumentHelp(
            "Topic of the will, which the broker publishes if the client disconnects unexpectedly.",
            valueName: "topic"
        )
    )
    var topic: String?

    @Option(
        name: .customLong("will-payload"),
        parsing: .unconditional,
        help: ArgumentHelp("Payload of the will message.", valueName: "text")
    )
    var payload: String?

    @Option(
        name: .customLong("will-qos"),
        parsing: .unconditional,
        help: ArgumentHelp("QoS of the will message: 0, 1 or 2.", valueName: "qos")
    )
    var qos = MessageQoS.zero

    @Flag(name: .customLong("will-retain"), help: "Retain the will message.")
    var retain = false

    func will(_ properties: Properties) throws -> Will? {
        guard let topic else {
            guard self.payload == nil, !self.retain, properties.isEmpty else {
                throw ValidationError("a will requires a topic; specify --will-topic")
            }
            return nil
        }
        guard TopicName.isValid(topic) else {
            throw ValidationError("--will-topic must be a topic name without + or #")
        }
        return Will(
            topic: topic,
            payload: ArgumentBytes.decode(self.payload ?? ""),
            qos: self.qos.qos,
            retain: self.retain,
            properties: properties
        )
    }
}

/// The certificates of a command.
struct MessageTLSArguments: ParsableArguments {
    @Option(
        parsing: .unconditional,
        help: ArgumentHelp("PEM file of trusted CA certificates. Enables TLS.", valueName: "file")
    )
    var cafile: FilePath?

    @Option(
        parsing: .unconditional,
        help: ArgumentHelp(
            "Directory of trusted CA certificates, prepared with c_rehash. Enables TLS.",
            valueName: "directory"
        )
    )
    var capath: FilePath?

    @Flag(help: "Trust the operating system's CA certificates. Enables TLS.")
    var tlsUseOsCerts = false

    @Option(parsing: .unconditional, help: ArgumentHelp("Client certificate in PEM format.", valueName: "file"))
    var cert: FilePath?

    @Option(
        parsing: .unconditional,
        help: ArgumentHelp("Private key of the client certificate, in PEM format.", valueName: "file")
    )
    var key: FilePath?

    @Flag(help: "Skip hostname verification. This allows server impersonation.")
    var insecure = false

    @Option(
        parsing: .unconditional,
        help: ArgumentHelp("Protocol name to request with TLS ALPN.", valueName: "protocol")
    )
    var tlsAlpn: String?

    @Option(
        parsing: .unconditional,
        help: ArgumentHelp("Minimum TLS version: tlsv1.2 or tlsv1.3.", valueName: "version")
    )
    var tlsVersion: MessageTLSVersion?

    // These mosquitto options are declared in order to be refused, because ignoring them would affect security.
    @Option(parsing: .unconditional, help: .hidden) var ciphers: String?
    @Option(parsing: .unconditional, help: .hidden) var keyform: String?
    @Option(parsing: .unconditional, help: .hidden) var proxy: String?
    @Option(parsing: .unconditional, help: .hidden) var psk: String?
    @Option(parsing: .unconditional, help: .hidden) var pskIdentity: String?
    @Option(parsing: .unconditional, help: .hidden) var tlsEngine: String?
    @Option(name: .customLong("tls-engine-kpass-sha1"), parsing: .unconditional, help: .hidden) var engineKey: String?

    /// Whether an option enables TLS.
    var isWanted: Bool { self.cafile != nil || self.capath != nil || self.tlsUseOsCerts }

    /// Whether an option shows that the user expects TLS, even if it does not enable TLS.
    var isExpected: Bool { self.isWanted || self.cert != nil || self.tlsVersion != nil || self.tlsAlpn != nil }

    func validate() throws {
        let refused = [
            ("--ciphers", self.ciphers), ("--proxy", self.proxy), ("--psk", self.psk),
            ("--psk-identity", self.pskIdentity),
            ("--tls-engine", self.tlsEngine), ("--tls-engine-kpass-sha1", self.engineKey),
            ("--keyform", self.keyform == "pem" ? nil : self.keyform),
        ]
        for (flag, value) in refused where value != nil { throw ValidationError("\(flag) is not supported") }
        guard (self.cert == nil) == (self.key == nil) else {
            throw ValidationError("--cert and --key must be used together")
        }
    }

    var settings: ClientTLS {
        get throws {
            var tls = ClientTLS()
            tls.trustFile = self.cafile?.path ?? self.capath?.path
            tls.certificateFile = self.cert?.path
            tls.privateKeyFile = self.key?.path
            if self.insecure { tls.verification = .anyHost }
            if let tlsAlpn { tls.applicationProtocols = [tlsAlpn] }
            if self.tlsVersion == .v13 { tls.minimumVersion = .v13 }
            return tls
        }
    }
}
