public import DunlinBridgeCore
public import LocalBroker
public import Logging

/// The settings of a node. Each has a default that works, and is the flag of `node` with that meaning.
public struct ClusterNodeConfiguration: Sendable {
    /// The node's own broker: its listeners, who may connect, what is stored.
    public var broker = BrokerConfiguration()
    /// The node's name, unique in the cluster: up to 128 printable ASCII characters without spaces. Nil for the one in the data
    /// directory, else the host's.
    public var name: String?
    /// Nodes of the cluster, as `host` or `host:port`: the port is that of gossip. The same list on all nodes.
    public var join: [String]
    /// The address for gossip and links; nil for all of this host.
    public var bindHost: String?
    /// The address, and gossip port where it differs, that other nodes reach this one at, as `host` or `host:port`. Nil to find
    /// it out.
    public var advertise: String?
    /// The port for gossip, by UDP and TCP; 0 takes a free one. Nil for a node that is alone.
    public var gossipPort: Int? = 7946
    /// The port for links to other nodes; 0 takes a free one. Nil for a node without links, which exchanges no messages.
    public var linkPort: Int? = 7947

    /// A file with keys that protect gossip and links, base64, one a line: the first encrypts, all decrypt. The same on all nodes.
    public var clusterKeyFile: String?
    /// A secret from which the cluster key is derived, instead of `clusterKeyFile`: one line of at least 16 bytes, the same
    /// on all nodes. Use random text, because recorded gossip permits offline guessing.
    public var clusterSecret: String? {
        get { self.secret?.text }
        set { self.secret = newValue.map { ClusterSecret($0) } }
    }
    var secret: ClusterSecret?
    /// Certificates for links, in place of keys.
    public var linkCertificates: LinkCertificates?
    /// Keeps gossip apart from other clusters': up to 255 bytes, the same on all nodes.
    public var gossipLabel: String?
    /// How fast gossip probes and gives up on nodes.
    public var gossipPace = GossipPace.lan
    /// The largest UDP payload that gossip sends, in bytes; less for tunnels.
    public var gossipPacketBytes = 1400
    /// Whether gossip is sent compressed where that makes it smaller.
    public var compressesGossip = false
    /// The zstd level of the links, 1 to 19; nil to send uncompressed.
    public var linkCompression: Int? = 1
    /// Over how many seconds `run` sends the clients to other nodes before it ends.
    public var drainSeconds = 3
    /// How many seconds before that the console's `/readyz` says that the node goes, while it still takes clients.
    public var drainNoticeSeconds = 0

    /// How many other nodes have a copy of this node's sessions: 0 to 3. Nil for one if this node and another one have data
    /// directories, else none.
    public var replicas: Int?
    /// What the node does while no other one has a whole copy.
    public var withoutReplica = WithoutReplica.degrade
    /// Where the node is, such as a building or a power supply: up to 64 printable ASCII characters without spaces. Copies go to
    /// other places first.
    public var zone: String?

    /// Connections to other brokers. Give all nodes of a cluster the same bridges; one node runs each of them.
    public var bridges: [BridgeConfiguration] = []

    /// The logs of the node, of its links and of gossip. That of the broker is `broker.logger`.
    public var logger = Logger(label: "dunlin")
    public var linkLogger = Logger(label: "dunlin.cluster")
    public var gossipLogger = Logger(label: "dunlin.gossip")

    /// A node of the cluster that these nodes are in; without any, the first one of a cluster.
    public init(join: [String] = []) {
        self.join = join
    }

    /// How fast gossip probes and gives up on nodes.
    public enum GossipPace: String, Sendable, CaseIterable {
        /// For nodes of one site.
        case lan
        /// For nodes that are far from each other.
        case wan
        /// For nodes of one host, as in tests.
        case local
    }

    /// What a node does with what it must acknowledge while no other node has a whole copy.
    public enum WithoutReplica: String, Sendable, CaseIterable {
        /// It acknowledges what it alone has, logs that and counts it.
        case degrade
        /// It acknowledges nothing until another node has it.
        case wait
        /// It tells clients after a moment that they are refused.
        case reject
    }

    /// The files for links that are secured by certificates, in PEM.
    public struct LinkCertificates: Sendable, Hashable {
        /// The node's certificate and its chain.
        public var certificateFile: String
        public var privateKeyFile: String
        /// The authorities that sign the certificates of all nodes.
        public var authorityFile: String

        public init(certificateFile: String, privateKeyFile: String, authorityFile: String) {
            self.certificateFile = certificateFile
            self.privateKeyFile = privateKeyFile
            self.authorityFile = authorityFile
        }
    }
}
