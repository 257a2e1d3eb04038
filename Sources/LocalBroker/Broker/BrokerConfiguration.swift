public import Logging
import NIOCore

/// The settings of a broker. Each has a default that works.
public struct BrokerConfiguration: Sendable {
    /// Where clients connect. Empty for none.
    public var listeners = [Listener(host: "0.0.0.0", port: 1883)]
    /// Event loops that share the clients; nil for one per two cores that the process may use.
    ///
    /// More loops are not always faster: a message to a receiver on another loop costs an additional wake-up, one loop
    /// carries a million messages a second, and the other cores have the network's and the clients' work to do.
    public var shards: Int?
    /// The largest packet accepted from a client, in bytes. [MQTT-3.2.2-15]
    public var maximumPacketSize = 4 * 1024 * 1024
    /// The largest CONNECT, in bytes; never more than `maximumPacketSize`. Anybody who opens a connection can make the
    /// broker hold so much.
    public var maximumConnectSize = 256 * 1024
    /// How many levels a topic may have. A subscription with more is refused with 0x8F, a message with 0x90.
    public var maximumTopicLevels = 128
    /// How many bytes a topic may have. A subscription with more is refused with 0x8F, a message with 0x90.
    public var maximumTopicLength = 65_535
    /// How many connections may be open, on all listeners. Beyond that CONNECT is answered with 0x89, and far beyond it
    /// connections are closed. Nil for as many as the process may open files, less some for its own.
    public var maximumConnections: Int?
    /// How many connections one client address may have (in IPv6 one /64 network), counted from CONNECT on. Beyond that
    /// CONNECT is answered with 0x97. Nil for no limit.
    public var maximumConnectionsPerAddress: Int?
    /// When a client that connects again and again is refused for a while, with 0x9F; nil for never.
    public var flapLimit: FlapLimit?
    /// How many PUBLISH packets one client may send. If it sends more, it is read from more slowly. Nil for no limit.
    public var clientMessageRate: Rate?
    /// How many bytes one client may send. If it sends more, it is read from more slowly. Nil for no limit.
    public var clientByteRate: Rate?
    /// How many topic filters one client may subscribe to. Beyond that SUBACK says 0x97.
    public var maximumSubscriptions = 100_000
    /// How many bytes the filters of one client may have together. Beyond that SUBACK says 0x97.
    public var maximumSubscriptionBytes = 16 * 1024 * 1024
    /// How many QoS 1 and 2 messages a client is sent before it acknowledges one. A client may ask for fewer.
    public var maximumInflight = 1000
    /// How many QoS 1 and 2 messages a client may send before one is acknowledged. [MQTT-3.3.4-7]
    public var receiveMaximum: UInt16 = 1000
    /// How many topic aliases a client may use on a connection; 0 for none. [MQTT-3.3.2-9]
    public var topicAliasMaximum: UInt16 = 32
    /// How many topic aliases the broker uses towards a client that takes some; 0 for none. [MQTT-3.1.2-26]
    public var outboundTopicAliasMaximum: UInt16 = 32
    /// Which member of a shared subscription's group gets a message.
    public var shareStrategy = ShareStrategy.local
    /// How long the wills of an unreachable node's clients wait after its replica is promoted here, in seconds. Nil for
    /// 1.5 times the client's keep alive, within one to ten minutes.
    public var failoverWillDelaySeconds: UInt32?
    /// The longest keep-alive of an MQTT 5 client, in seconds. A client that asks for more, or for none, is told this
    /// one. Nil for no maximum. [MQTT-3.1.2-21]
    public var maximumKeepAlive: UInt16?
    /// Whether MQTT 3 clients are held to `maximumKeepAlive` too. They cannot be told another one, so they are refused.
    public var limitsMQTT3KeepAlive = false
    /// Whether clients may publish retained messages. If not, one that does is disconnected.
    public var allowsRetained = true
    /// The text for MQTT 5 clients that ask for response information. `%c` stands for the client identifier. Nil for
    /// none. (MQTT 5, section 3.2.2.3.15)
    public var responseInformation: String?
    /// How many QoS 1 and 2 messages may wait for one client. Beyond that `queueFullPolicy` decides.
    /// Until it is assigned, it does not apply to persistent sessions in a data directory.
    public var maximumQueuedMessages = 100_000 { didSet { self.hasQueueCountLimit = true } }
    /// How many bytes may wait for one client, in its queue and in its connection each. Beyond that `queueFullPolicy`
    /// decides.
    /// Until it is assigned, the queues of persistent sessions in a data directory follow the free disk space instead.
    public var maximumQueuedBytes = 64 * 1024 * 1024 { didSet { self.hasQueueByteLimit = true } }
    /// Whether those two limits were set, even if to their default values.
    package var hasQueueCountLimit: Bool = false
    package var hasQueueByteLimit: Bool = false
    /// With storage: how much memory the messages that wait for one client may take, in bytes. While it is connected,
    /// 256 times as much. Further messages wait in the storage only. A client with shared subscriptions keeps all in
    /// memory.
    public var queueMemoryBytes = 64 * 1024
    /// Whether QoS 0 messages wait, like those of QoS 1 and 2, for an absent client whose session is kept.
    public var queuesAtMostOnce = false
    /// What happens to messages for a client whose queue is full.
    public var queueFullPolicy = QueueFullPolicy.dropNewest
    /// Whether every node rejects QoS 1 and 2 messages for a client whose queue on this node is full. `queueFullPolicy`
    /// then applies only to QoS 0, and to messages that neither can be rejected nor fit into the queue's reserve.
    public var rejectsWhenQueueFull: Bool = false
    /// How many sessions there may be, connected or not. Beyond that a new client gets one that ends with its
    /// connection.
    public var maximumSessions = 1_000_000
    /// Resident memory that the broker stays below. As it comes near, less may wait for clients that do not keep up;
    /// then new clients are refused with 0x89.
    public var memoryMark = MemoryMark.share(0.8)
    /// How many retained messages are kept.
    public var maximumRetainedMessages = 1_000_000
    /// How many bytes of retained messages are kept.
    public var maximumRetainedBytes = 1024 * 1024 * 1024
    /// How many seconds a connection may take until its CONNECT is complete.
    public var connectTimeoutSeconds = 10
    /// The longest session expiry interval granted, in seconds; `UInt32.max` for no limit.
    public var maximumSessionExpiry = UInt32.max
    /// Where sessions and retained messages are stored, so that they outlive the process.
    public var storage = StorageChoice.none
    /// When stored data must be on the disk.
    public var storageSync = StorageSync.always
    /// How long messages wait for others before they are written, up to 2000; their acknowledgements wait with them. What is
    /// delivered meanwhile is never written, which spares flash memory.
    public var writeDelayMilliseconds = 0
    /// How long the disk must be full or failing before MQTT 5 publishers are refused. Until then, their messages wait.
    public var refusalDelaySeconds: Int = 20
    /// Whether status and `$SYS` have the storage's figures. Not where it is in memory and only feeds copies at other
    /// nodes: then nothing outlives the process.
    package var showsStorage = true
    /// The policies of bridge sessions at the start, by bridge name.
    package var bridgePolicies: [String: BridgeSessionPolicy] = [:]
    /// Set for a broker that stands in for a dead node.
    var standsIn: StandInSettings?
    /// The name that other nodes know the broker by. Nil for the one in the storage, or `defaultName` if there is none.
    package var name: String?
    package var defaultName = ""
    /// How long a publisher waits for peers that are linked or were a moment ago. Nobody waits for a peer that is
    /// declared dead.
    var peerWaitMax = TimeAmount.seconds(5)
    /// The time between checks for stalled peers, while retained messages that a second node has are waiting for others.
    var peerStallCheckInterval: TimeAmount = .milliseconds(40)
    /// Who may connect, and what clients may do.
    public var access = AccessConfiguration()
    /// What the embedding application has to say about messages and subscriptions.
    public var hooks = BrokerHooks()
    /// Whether clients may connect from public addresses although `access` authenticates nobody, and the listener has
    /// no policy of its own for anonymous clients.
    public var allowsPublicAddresses = false
    /// How many seconds pass between two publications of the topics under `$SYS`; 0 for none at all.
    public var systemIntervalSeconds = 10
    /// Whether connect and disconnect events are published under `$SYS/clients`.
    package var publishesClientEvents: Bool = false
    /// The broker's log.
    public var logger = Logger(label: "dunlin.broker")

    /// The largest size that can be set, in bytes: 1 TiB, so that sums do not overflow.
    package static let bytesMax = 1 << 40

    /// How many event loops the broker makes.
    var shardCount: Int { min(max(self.shards ?? Self.defaultShards, 1), 64) }

    static let defaultShards = max(1, ProcessorCores.available / 2)

    /// The defaults.
    public init() {}
}
