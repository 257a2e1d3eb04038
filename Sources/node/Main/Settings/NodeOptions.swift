import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import DunlinConsole
import DunlinControl
import Gossip
import Support

/// All settings of a node, declared once, as flags. The configuration file and the environment have the same settings
/// with the same names, and the flags' parser reads their values too (`Settings`).
///
/// `scripts/settings_tables.py` writes their help into `docs/reference/configuration.md`.
struct NodeOptions: ParsableArguments {
    @Option(help: ArgumentHelp("Read settings from this YAML file.", valueName: "file"))
    var config: FilePath?

    @OptionGroup(title: "Addresses and ports") var addresses: AddressOptions
    @OptionGroup(title: "Cluster") var cluster: ClusterOptions
    @OptionGroup(title: "MQTT clients over TCP") var mqttListener: MQTTListenerOptions
    @OptionGroup(title: "MQTT clients over TLS") var mqttsListener: MQTTSListenerOptions
    @OptionGroup(title: "MQTT clients over WebSocket") var wsListener: WSListenerOptions
    @OptionGroup(title: "MQTT clients over WebSocket and TLS") var wssListener: WSSListenerOptions
    @OptionGroup(title: "TLS") var tls: TLSOptions
    @OptionGroup(title: "Authentication and authorization") var access: AccessOptions
    @OptionGroup(title: "MQTT") var mqtt: ProtocolOptions
    @OptionGroup(title: "MQTT") var clients: ClientOptions
    @OptionGroup(title: "Storage") var storage: StorageOptions
    @OptionGroup(title: "Replication") var replicas: ReplicaOptions
    @OptionGroup(title: "Bridge to another broker") var uplink: UplinkOptions
    @OptionGroup(title: "Limits") var limits: LimitOptions
    @OptionGroup(title: "Logging and statistics") var output: OutputOptions
    @OptionGroup(title: "Admin commands") var control: ControlOptions
    @OptionGroup(title: "Web console, API and metrics") var console: ConsoleOptions

    /// The listeners of the settings file, which have no flags.
    var listed: [ListedListener] = []

    /// Settings that contradict each other, each with advice. They may come from different sources, so no single flag
    /// is wrong.
    ///
    /// - Parameter given: the settings that have a value from any source.
    func conflicts(given: Set<String>) -> [String] {
        [
            self.aloneConflicts, self.cluster.conflicts, self.tls.conflicts, self.listenerConflicts, self.nameConflicts,
            self.portConflicts, self.access.conflicts(given: given, hasACLFiles: self.hasACLFiles),
            self.anonymousConflicts, self.mqtt.conflicts,
            self.limits.conflicts(given: given), self.storage.conflicts(given: given),
            self.replicas.conflicts(given: given, hasData: self.storage.directory != nil),
            self.consoleConflicts, self.directoryConflicts,
        ].flatMap(\.self)
    }

    /// The prerequisites of `--users` that are missing.
    private var directoryConflicts: [String] {
        guard self.access.users else { return [] }
        var conflicts: [String] = []
        if self.storage.data == .off { conflicts.append("users needs a data directory, but data is off") }
        if self.addresses.gossipPort != .off, self.addresses.linkPort == .off {
            conflicts.append("users needs cluster links: set link-port, or set gossip-port to off for a single node")
        }
        if self.addresses.gossipPort != .off, !self.cluster.hasKey, self.cluster.linkCertificates == nil,
            self.cluster.unprotectedCluster || !self.cluster.join.isEmpty
        {
            conflicts.append(
                """
                users needs authenticated cluster links: set cluster-secret, cluster-key-file or link-tls-cert, or set \
                gossip-port to off for a single node
                """
            )
        }
        return conflicts
    }

    /// Settings that require a cluster, on a node whose gossip or links are off.
    private var aloneConflicts: [String] {
        let keys = (self.cluster.join.isEmpty ? [] : ["join"]) + (self.replicas.replicas ?? 0 == 0 ? [] : ["replicas"])
        if self.addresses.gossipPort == .off {
            return keys.map { "\($0) requires gossip, but gossip-port is off: remove one of the two settings" }
        }
        guard self.addresses.linkPort == .off else { return [] }
        return keys.map {
            "\($0) requires cluster links, but link-port is off: remove one of the two settings"
        }
    }

    /// The effective values of settings whose defaults depend on other settings.
    var effectiveDefaults: [String: String] {
        var anonymous = self.access.effectiveAnonymous(certificatesAreRequired: self.requiresCertificates)
        if self.access.anonymous == nil, self.hasPasswordFiles { anonymous = .nobody }
        var effectiveDefaults = ["anonymous": anonymous.rawValue]
        for settings in self.flagListeners {
            effectiveDefaults["\(settings.name)-port"] = self.port(settings).defaultValueDescription
            effectiveDefaults["\(settings.name)-bind"] = settings.bind?.host
        }
        effectiveDefaults["console-port"] = self.consolePort.defaultValueDescription
        effectiveDefaults["console-bind"] = self.consoleHost
        let hasLinks: Bool = self.addresses.gossipPort != .off && self.addresses.linkPort != .off
        let replicates: Bool = self.storage.directory != nil || !self.cluster.join.isEmpty
        effectiveDefaults["replicas"] = hasLinks && replicates ? "1" : "0"
        effectiveDefaults["data"] = self.storage.directory
        return effectiveDefaults
    }
}

struct AddressOptions: OptionsWithTraits {
    static let traits: SettingTraits = SettingTraits(CodingKeys.self, sameOnAllNodes: [.virtualAddress])

    @Option(help: ArgumentHelp("Address to listen on. (default: all addresses)", valueName: "addr"))
    var bind: BindAddress?

    @Option(
        help: ArgumentHelp(
            "Address and gossip port that other nodes use to reach this node. (default: detected)",
            valueName: "addr[:port]"
        )
    )
    var advertise: HostPort?

    @Option(
        help: ArgumentHelp("IPv4 address that keepalived moves between the hosts of a gateway pair.", valueName: "addr")
    )
    var virtualAddress: IPv4Address?

    @Option(
        help: ArgumentHelp(
            "UDP and TCP port for cluster membership; 0 picks a free port, off disables clustering.",
            valueName: "port"
        )
    )
    var gossipPort = Port.number(7946)

    @Option(
        help: ArgumentHelp(
            "TCP port for cluster links; 0 picks a free port, off disables links.",
            valueName: "port"
        )
    )
    var linkPort = Port.number(7947)
}

/// Which nodes form one cluster.
struct ClusterOptions: OptionsWithTraits {
    static let traits: SettingTraits = SettingTraits(CodingKeys.self, sameOnAllNodes: [.gossipProfile])

    @Option(
        help: ArgumentHelp(
            "Cluster node to join. Repeatable; use the same list on every node.",
            valueName: "host[:port]"
        )
    )
    var join: [HostPort] = []

    @Option(
        help:
            "Node name, unique within the cluster. It also selects the default data directory. (default: the name stored in --data, otherwise the host name)",
        transform: PlainName.node
    )
    var name: String?

    @Option(
        help: ArgumentHelp(
            "File of shared keys that encrypt traffic between nodes; see the key command.",
            valueName: "file"
        )
    )
    var clusterKeyFile: FilePath?

    @Option(
        help: ArgumentHelp(
            "Shared secret of at least 16 bytes, instead of --cluster-key-file. Prefer DUNLIN_CLUSTER_SECRET, as other users can see flags.",
            valueName: "text"
        )
    )
    var clusterSecret: SecretText?

    @Flag(
        inversion: .prefixedNo,
        help:
            "Open the cluster ports without a key although clients have logins or an ACL. Any private host can then bypass both."
    )
    var unprotectedCluster: Bool = false

    @Option(help: ArgumentHelp("Certificate chain for cluster links (PEM).", valueName: "file"))
    var linkTlsCert: FilePath?

    @Option(help: ArgumentHelp("Private key for --link-tls-cert (PEM).", valueName: "file"))
    var linkTlsKey: FilePath?

    @Option(help: ArgumentHelp("CA certificates for verifying other nodes (PEM).", valueName: "file"))
    var linkTlsCa: FilePath?

    @Option(
        help: ArgumentHelp(
            "Cluster label; gossip with a different label is dropped. Not supported by Serf 0.9 agents.",
            valueName: "text"
        ),
        transform: GossipLabel.parse
    )
    var gossipLabel: String?

    @Option(help: ArgumentHelp("Timing profile for failure detection.", valueName: "profile"))
    var gossipProfile = ClusterNodeConfiguration.GossipPace.lan

    @Option(
        help: ArgumentHelp(
            "Maximum UDP payload for gossip; lower it for tunnels. (default: \(GossipConfiguration.standardPacketBytesMax))",
            valueName: "bytes"
        ),
        transform: Number.bytes(1_000...GossipConfiguration.packetBytesLimit)
    )
    var gossipMtu = GossipConfiguration.standardPacketBytesMax

    @Flag(inversion: .prefixedNo, help: "Compress gossip packets when that makes them smaller.")
    var gossipCompress = false

    @Option(help: ArgumentHelp("zstd compression level for cluster links: 1 to 19, or off.", valueName: "level"))
    var linkCompression = CompressionLevel.level(1)

    @Option(
        help: ArgumentHelp(
            "Period over which a stopping node redirects its clients to other nodes. (default: 3)",
            valueName: "seconds"
        ),
        transform: Number.seconds(0...3600)
    )
    var drainTime = 3

    @Option(
        help: ArgumentHelp(
            "How long a stopping node returns 503 from /readyz while still accepting connections. (default: 0)",
            valueName: "seconds"
        ),
        transform: Number.seconds(0...3600)
    )
    var drainNotice = 0

    /// The certificates of links; nil if they use keys.
    var linkCertificates: ClusterNodeConfiguration.LinkCertificates? {
        guard let certificate = self.linkTlsCert, let key = self.linkTlsKey, let ca = self.linkTlsCa else {
            return nil
        }
        return .init(certificateFile: certificate.path, privateKeyFile: key.path, caFile: ca.path)
    }

    var hasKey: Bool { self.clusterKeyFile != nil || self.clusterSecret != nil }

    var conflicts: [String] { self.secretConflicts + self.linkConflicts + self.gossipConflicts }

    private var secretConflicts: [String] {
        guard let secret: SecretText = self.clusterSecret else { return [] }
        guard self.clusterKeyFile == nil else {
            return ["cluster-secret cannot be combined with cluster-key-file: remove one of the two settings"]
        }
        guard let problem: String = ClusterSecret.problem(secret.text) else { return [] }
        return ["cluster-secret \(problem)"]
    }

    private var linkConflicts: [String] {
        let files = [
            ("link-tls-cert", self.linkTlsCert), ("link-tls-key", self.linkTlsKey), ("link-tls-ca", self.linkTlsCa),
        ]
        let missing = files.filter { $0.1 == nil }.map(\.0)
        guard let given = files.first(where: { $0.1 != nil }), !missing.isEmpty else { return [] }
        return [
            "\(given.0) needs \(missing.joined(separator: " and ")): set all three files to use certificates for cluster links"
        ]
    }

    private var gossipConflicts: [String] {
        let least = GossipConfiguration.packetBytesMin(
            isEncrypted: self.hasKey,
            label: self.gossipLabel ?? ""
        )
        guard self.gossipMtu < least else { return [] }
        return [
            "gossip-mtu \(self.gossipMtu) is too small for the encryption and label overhead: set at least \(least)"
        ]
    }
}

/// The settings for logs, `$SYS` topics and client events.
struct OutputOptions: OptionsWithTraits {
    static let traits: SettingTraits = SettingTraits(CodingKeys.self, reloadable: [.logLevel, .logFormat, .logFile])

    @Option(help: ArgumentHelp("Minimum severity to log.", valueName: "level"))
    var logLevel = LogLevel.info

    @Option(help: ArgumentHelp("Log format.", valueName: "format"))
    var logFormat: LogFormat = .text

    @Option(
        help: ArgumentHelp(
            "Append the log to this file instead of standard error. Reopened on SIGHUP.",
            valueName: "file"
        )
    )
    var logFile: FilePath?

    @Option(
        help: .number(
            "Interval between $SYS topic updates; 0 disables them.",
            "seconds",
            default: \.systemInterval.settingSeconds
        ),
        transform: Number.seconds(0...86_400)
    )
    var sysInterval = BrokerConfiguration.standard.systemInterval.settingSeconds

    @Flag(inversion: .prefixedNo, help: "Publish client connect and disconnect events under $SYS/clients.")
    var clientEvents: Bool = false
}
