import ArgumentParser
import Dunlin
import DunlinConsole
import Gossip
import Support

/// All settings of a node, declared once, as flags. The configuration file and the environment have the same settings
/// with the same names, and the flags' parser reads their values too (`Settings`).
///
/// `docs/configuration.md` describes each; a test compares the two.
struct NodeOptions: ParsableArguments {
    @Option(help: ArgumentHelp("A YAML file with settings.", valueName: "file"))
    var config: FilePath?

    @OptionGroup(title: "Addresses and ports") var addresses: AddressOptions
    @OptionGroup(title: "Cluster") var cluster: ClusterOptions
    @OptionGroup(title: "MQTT clients over TCP") var mqttListener: MQTTListenerOptions
    @OptionGroup(title: "MQTT clients over TLS") var mqttsListener: MQTTSListenerOptions
    @OptionGroup(title: "MQTT clients over WebSocket") var wsListener: WSListenerOptions
    @OptionGroup(title: "MQTT clients over WebSocket and TLS") var wssListener: WSSListenerOptions
    @OptionGroup(title: "TLS") var tls: TLSOptions
    @OptionGroup(title: "Access") var access: AccessOptions
    @OptionGroup(title: "MQTT") var mqtt: ProtocolOptions
    @OptionGroup(title: "MQTT") var clients: ClientOptions
    @OptionGroup(title: "Storage") var storage: StorageOptions
    @OptionGroup(title: "Copies at other nodes") var replicas: ReplicaOptions
    @OptionGroup(title: "Limits") var limits: LimitOptions
    @OptionGroup(title: "Output") var output: OutputOptions
    @OptionGroup(title: "Control") var control: ControlOptions
    @OptionGroup(title: "Probes and metrics") var console: ConsoleOptions

    /// The listeners of the settings file, which have no flags.
    var listed: [ListedListener] = []

    /// Settings that contradict each other, each with advice. They may come from different sources, so no single flag
    /// is wrong.
    ///
    /// - Parameter given: the settings that have a value from any source.
    func conflicts(given: Set<String>) -> [String] {
        [
            self.aloneConflicts, self.cluster.conflicts, self.tls.conflicts, self.listenerConflicts, self.nameConflicts,
            self.portConflicts, self.access.conflicts(given: given), self.anonymousConflicts, self.mqtt.conflicts,
            self.limits.conflicts(given: given), self.storage.conflicts(given: given),
            self.replicas.conflicts(given: given), self.consoleConflicts,
        ].flatMap(\.self)
    }

    /// Settings that need other nodes, on a node that can have none.
    private var aloneConflicts: [String] {
        let keys = (self.cluster.join.isEmpty ? [] : ["join"]) + (self.replicas.replicas ?? 0 == 0 ? [] : ["replicas"])
        if self.addresses.gossipPort == .off {
            return keys.map { "\($0) needs gossip: leave out \($0), or gossip-port off" }
        }
        guard self.addresses.linkPort == .off else { return [] }
        return keys.map {
            "\($0) needs links, by which nodes exchange messages: leave out \($0), or link-port off"
        }
    }

    /// Values of settings that follow from others.
    var standing: [String: String] {
        let anonymous = self.access.standingAnonymous(certificatesAreRequired: self.requiresCertificates)
        var standing = ["anonymous": anonymous.rawValue]
        for settings in self.flagListeners {
            standing["\(settings.name)-port"] = self.port(settings).defaultValueDescription
        }
        standing["console-port"] = self.consolePort.defaultValueDescription
        standing["console-bind"] = self.consoleHost
        standing["console-anonymous"] = self.consoleAnonymous.rawValue
        standing["replicas"] =
            self.storage.data != nil && self.addresses.gossipPort != .off && self.addresses.linkPort != .off ? "1" : "0"
        return standing
    }
}

/// The node's addresses.
struct AddressOptions: ParsableArguments {
    @Option(help: ArgumentHelp("The address that every listener binds to.", valueName: "addr"))
    var bind: BindAddress?

    @Option(
        help: ArgumentHelp(
            "The address, and gossip port where it differs, that other nodes reach this one at.",
            valueName: "addr[:port]"
        )
    )
    var advertise: HostPort?

    @Option(
        help: ArgumentHelp("The port for gossip, UDP and TCP; 0 takes a free one, off turns it off.", valueName: "port")
    )
    var gossipPort = Port.number(7946)

    @Option(
        help: ArgumentHelp(
            "The port for links to other nodes; 0 takes a free one, off turns it off.",
            valueName: "port"
        )
    )
    var linkPort = Port.number(7947)
}

/// Which nodes form one cluster.
struct ClusterOptions: ParsableArguments {
    @Option(
        help: ArgumentHelp(
            "A node of the cluster; may be given several times. The same list on all nodes.",
            valueName: "host[:port]"
        )
    )
    var join: [HostPort] = []

    @Option(help: "The node's name, unique in the cluster.", transform: PlainName.node)
    var name: String?

    @Option(
        help: ArgumentHelp(
            "Keys that protect gossip and links, base64, one a line; the first encrypts, all decrypt. The same on all nodes.",
            valueName: "file"
        )
    )
    var clusterKeyFile: FilePath?

    @Option(help: ArgumentHelp("The node's certificate for links and its chain, in PEM.", valueName: "file"))
    var linkTlsCert: FilePath?

    @Option(help: ArgumentHelp("The private key of the certificate for links, in PEM.", valueName: "file"))
    var linkTlsKey: FilePath?

    @Option(help: ArgumentHelp("The authorities that sign the certificates of all nodes, in PEM.", valueName: "file"))
    var linkTlsCa: FilePath?

    @Option(
        help: ArgumentHelp(
            "Keeps gossip apart from other clusters'; the same on all nodes. Agents of Serf 0.9 know none.",
            valueName: "text"
        ),
        transform: GossipLabel.parse
    )
    var gossipLabel: String?

    @Option(help: ArgumentHelp("How fast gossip probes and gives up on nodes.", valueName: "profile"))
    var gossipProfile = ClusterNodeConfiguration.GossipPace.lan

    @Option(
        help: ArgumentHelp("The largest UDP payload that gossip sends; less for tunnels.", valueName: "bytes"),
        transform: Number.bytes(1_000...GossipConfiguration.packetBytesMost)
    )
    var gossipMtu = GossipConfiguration.standardPacketBytesMax

    @Flag(inversion: .prefixedNo, help: "Send gossip compressed where that makes it smaller.")
    var gossipCompress = false

    @Option(help: ArgumentHelp("zstd level of the links, 1 to 19; off sends uncompressed.", valueName: "level"))
    var linkCompression = CompressionLevel.level(1)

    @Option(
        help: ArgumentHelp(
            "Over how many seconds a node that stops sends its clients to the others.",
            valueName: "seconds"
        ),
        transform: Number.seconds(0...3600)
    )
    var drainTime = 3

    @Option(
        help: ArgumentHelp(
            "How many seconds before that the probe /readyz says so, for load balancers that look seldom.",
            valueName: "seconds"
        ),
        transform: Number.seconds(0...3600)
    )
    var drainNotice = 0

    /// The certificates of links; nil if they use keys.
    var linkCertificates: ClusterNodeConfiguration.LinkCertificates? {
        guard let certificate = self.linkTlsCert, let key = self.linkTlsKey, let authority = self.linkTlsCa else {
            return nil
        }
        return .init(certificateFile: certificate.path, privateKeyFile: key.path, authorityFile: authority.path)
    }

    var conflicts: [String] { self.linkConflicts + self.gossipConflicts }

    private var linkConflicts: [String] {
        let files = [
            ("link-tls-cert", self.linkTlsCert), ("link-tls-key", self.linkTlsKey), ("link-tls-ca", self.linkTlsCa),
        ]
        let missing = files.filter { $0.1 == nil }.map(\.0)
        guard let given = files.first(where: { $0.1 != nil }), !missing.isEmpty else { return [] }
        return ["\(given.0) needs \(missing.joined(separator: " and ")): certificates for links take all three files"]
    }

    private var gossipConflicts: [String] {
        let least = GossipConfiguration.packetBytesLeast(
            isEncrypted: self.clusterKeyFile != nil,
            label: self.gossipLabel ?? ""
        )
        guard self.gossipMtu < least else { return [] }
        return ["gossip-mtu \(self.gossipMtu) leaves no room beside key and label: set \(least) or more"]
    }
}

/// What a node writes.
struct OutputOptions: ParsableArguments {
    @Option(help: ArgumentHelp("How much is logged.", valueName: "level"))
    var logLevel = LogLevel.info

    @Option(
        help: ArgumentHelp(
            "A file for the log, in place of standard error. It is opened again on SIGHUP.",
            valueName: "file"
        )
    )
    var logFile: FilePath?

    @Option(
        help: .number(
            "Seconds between two updates of the $SYS topics; 0 for no such topics.",
            "seconds",
            default: \.systemIntervalSeconds
        ),
        transform: Number.seconds(0...86_400)
    )
    var sysInterval = BrokerConfiguration.standard.systemIntervalSeconds
}
