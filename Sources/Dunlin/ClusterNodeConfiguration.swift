public import DunlinBridgeCore
public import LocalBroker
public import Logging

/// The configuration of a ``ClusterNode``. Its properties correspond to the flags of the `node` command.
///
/// Durations are rounded up to whole seconds.
public struct ClusterNodeConfiguration: Sendable {
    /// The configuration of the node's broker, including listeners, authentication and storage.
    public var broker = BrokerConfiguration()
    /// The node's name, unique in the cluster: up to 128 printable ASCII characters without spaces.
    ///
    /// Defaults to `nil`: the name stored in the data directory, or otherwise one based on the host name.
    public var name: String?
    /// The gossip addresses of the nodes to join, as `host` or `host:port`. Use the same list on every node.
    public var join: [String]
    /// The address to listen on for gossip and cluster links. Defaults to `nil`: all addresses.
    public var bindHost: String?
    /// The address to which the operator has confined the clients. The cluster ports follow it, unless they have
    /// settings of their own.
    package var clientHost: String?
    /// The gossip address that peers use to reach this node, as `host` or `host:port`. Detected by default.
    public var advertise: String?
    /// The UDP and TCP port for gossip. Defaults to 7946; 0 selects a free port, and `nil` makes the node standalone.
    public var gossipPort: Int? = 7946
    /// The TCP port for cluster links. Defaults to 7947; 0 selects a free port. With `nil`, the node exchanges no
    /// messages with other nodes.
    public var linkPort: Int? = 7947

    /// A file of keys that encrypt gossip and cluster links. Use the same keys on every node.
    ///
    /// Each line has one key in base64. The first key encrypts, and all of them can decrypt.
    public var clusterKeyFile: String?
    /// A secret from which the cluster key is derived, instead of `clusterKeyFile`: one line of at least 16 bytes, the
    /// same on all nodes. Use random text, because recorded gossip permits offline guessing.
    public var clusterSecret: String? {
        get { self.secret?.text }
        set { self.secret = newValue.map { ClusterSecret($0) } }
    }
    var secret: ClusterSecret?
    /// The certificates that secure cluster links instead of the cluster key. Defaults to `nil`.
    public var linkCertificates: LinkCertificates?
    /// Whether a node with logins or an ACL opens its cluster ports without a key or link certificates. Any host on a
    /// private network can then join, and bypass both.
    ///
    /// Defaults to `false`: such a node is standalone, or fails to start if it belongs to a cluster.
    public var allowsUnprotectedCluster: Bool = false
    /// A label of up to 255 bytes that separates this cluster's gossip from others. It must match on every node.
    public var gossipLabel: String?
    /// The timing profile for failure detection. Defaults to `.lan`.
    public var gossipProfile: GossipPace = .lan
    /// The maximum UDP payload for gossip, in bytes. Defaults to 1,400. Lower it for tunnels.
    public var gossipPacketBytes = 1400
    /// Whether outgoing gossip is compressed when that makes it smaller. Defaults to `false`.
    public var compressesGossip = false
    /// The zstd level for cluster links, from 1 to 19. Defaults to 1; `nil` disables compression.
    public var linkCompression: Int? = 1
    /// The period over which a stopping node redirects its clients. Defaults to 3 seconds; the maximum is one hour.
    public var drain: Duration = .seconds(3)
    /// How long a stopping node returns 503 from `/readyz` while still accepting clients. Defaults to `.zero`.
    public var drainNotice: Duration = .zero
    /// The IPv4 address that keepalived moves between the hosts of a gateway pair. Defaults to `nil`.
    ///
    /// The node reports which host holds it, and passes it to its partner before it stops.
    public var virtualAddress: String?

    /// The number of other nodes that replicate this node's sessions, from 0 to 3.
    ///
    /// Defaults to `nil`, which means 1 if the node has a data directory or `join` is not empty, and 0 otherwise or
    /// with custom storage. With this default and `.degrade`, replication begins only once a peer can hold the replica.
    public var replicas: Int?
    /// The behavior while no replica is in sync. Defaults to `.degrade`.
    public var withoutReplica = WithoutReplica.degrade
    /// The node's failure domain, such as a building or power supply. Replicas go to other zones where possible.
    ///
    /// The name can have up to 64 printable ASCII characters, without spaces.
    public var zone: String?
    /// The topic filters whose messages are replayed to subscribers that lose their connection in a failover or a stop.
    ///
    /// The default is none. Use the same filters on all nodes.
    public var failoverReplayFilters: [String] = []
    /// The time within which a subscriber must return to get a replay, up to one hour. Defaults to two minutes.
    public var failoverReplay: Duration = .seconds(120)
    /// The memory for the messages that this node can replay, from 64 KiB to 1 GiB, in bytes. The default is 16 MiB.
    public var failoverReplayBytes: Int = 16 << 20

    /// Connections to other brokers. Give all nodes of a cluster the same bridges; one node runs each of them.
    public var bridges: [BridgeConfiguration] = []

    /// The logger for the node itself. The broker uses `broker.logger`.
    public var logger = Logger(label: "dunlin")
    /// The logger for cluster links.
    public var linkLogger = Logger(label: "dunlin.cluster")
    /// The logger for gossip.
    public var gossipLogger = Logger(label: "dunlin.gossip")

    /// Creates a configuration that joins the given nodes. With an empty list, the node starts a new cluster.
    public init(join: [String] = []) {
        self.join = join
    }

    /// A timing profile for failure detection.
    public enum GossipPace: String, Sendable, CaseIterable {
        /// For nodes at one site.
        case lan
        /// For nodes at distant sites.
        case wan
        /// For nodes on one host, as in tests.
        case local
    }

    /// How a node handles messages for persistent sessions while no replica is in sync.
    public enum WithoutReplica: String, Sendable, CaseIterable {
        /// Acknowledge messages that exist only on this node, and count them.
        case degrade
        /// Delay acknowledgements until a replica is in sync.
        case wait
        /// Refuse MQTT 5 messages with 0x97 after one second. MQTT 3 messages are delayed.
        case reject
    }
}
