public import Logging
import NIOCore
import Protocol

/// The configuration of a ``Broker``. Every property has a usable default.
///
/// Durations are rounded up to whole seconds, and ``writeDelay`` to milliseconds.
public struct BrokerConfiguration: Sendable {
    /// The listeners that accept MQTT clients, if any. Defaults to TCP port 1883 on all IPv4 addresses.
    public var listeners = [Listener(host: "0.0.0.0", port: 1883)]
    /// The number of event loops that serve clients, from 1 to 64. Defaults to `nil`: one per two available cores.
    ///
    /// More loops are not always faster. A message to a subscriber on another loop costs an additional wake-up, and the
    /// network stack and local clients need cores too.
    public var shards: Int?
    /// The maximum size of a packet from a client, in bytes. Defaults to 4 MiB. [MQTT-3.2.2-15]
    public var maximumPacketSize = 4 * 1024 * 1024
    /// The maximum size of a CONNECT packet, in bytes. Defaults to 256 KiB.
    ///
    /// This limits the memory that an unauthenticated client can use. ``maximumPacketSize`` also applies.
    public var maximumConnectSize = 256 * 1024
    /// The maximum number of levels in a topic. Defaults to 128.
    ///
    /// A subscription that exceeds it is refused with reason code 0x8F, and a message with 0x90.
    public var maximumTopicLevels = 128
    /// The maximum length of a topic, in bytes. Defaults to 65,535.
    ///
    /// A subscription that exceeds it is refused with reason code 0x8F, and a message with 0x90.
    public var maximumTopicLength = 65_535
    /// The maximum number of connections on all listeners. Defaults to `nil`: the open file limit, minus a reserve.
    ///
    /// Further clients are refused with 0x89 (Server busy). Far above the limit, they are closed without a response.
    public var maximumConnections: Int?
    /// The maximum number of connections from one IPv4 address or IPv6 /64 network. Defaults to `nil`: no limit.
    ///
    /// Connections count from their CONNECT packet. Further clients are refused with 0x97 (Quota exceeded).
    public var maximumConnectionsPerAddress: Int?
    /// Temporarily bans clients that reconnect too often, with reason code 0x9F. Defaults to `nil`: no limit.
    public var flapLimit: FlapLimit?
    /// The maximum rate of PUBLISH packets per client, enforced by backpressure. Defaults to `nil`: no limit.
    public var clientMessageRate: Rate?
    /// The maximum rate of incoming bytes per client, enforced by backpressure. Defaults to `nil`: no limit.
    public var clientByteRate: Rate?
    /// The maximum number of subscriptions per client. Defaults to 100,000. Further ones are refused with 0x97.
    public var maximumSubscriptions = 100_000
    /// The maximum total size of a client's topic filters, in bytes. Defaults to 16 MiB. Further subscriptions are
    /// refused with 0x97.
    public var maximumSubscriptionBytes = 16 * 1024 * 1024
    /// The maximum number of QoS 1 and 2 messages in flight to each client. Defaults to 1,000. A client may request
    /// fewer.
    public var maximumInflight = 1000
    /// The maximum number of QoS 1 and 2 messages in flight from each client. Defaults to 1,000. [MQTT-3.3.4-7]
    public var receiveMaximum: UInt16 = 1000
    /// The maximum number of topic aliases that a client may send. Defaults to 32; 0 disables them. [MQTT-3.3.2-9]
    public var topicAliasMaximum: UInt16 = 32
    /// The maximum number of topic aliases that the broker sends to a client that accepts them. Defaults to 32; 0
    /// disables them. [MQTT-3.1.2-26]
    public var outboundTopicAliasMaximum: UInt16 = 32
    /// How a shared subscription selects the member that receives a message. Defaults to ``ShareStrategy/local``.
    public var shareStrategy = ShareStrategy.local
    /// How long the wills of an unreachable node's clients wait after its replica is promoted here.
    ///
    /// Defaults to `nil`: 1.5 times the client's keep alive, within one to ten minutes.
    public var failoverWillDelay: Duration?
    /// The maximum keep alive of MQTT 5 clients, from 1 to 65,535 seconds. Defaults to `nil`: no limit.
    ///
    /// The broker assigns this interval to a client that requests a longer one or 0. [MQTT-3.1.2-21]
    public var maximumKeepAliveInterval: Duration?
    /// Whether ``maximumKeepAliveInterval`` also applies to MQTT 3 clients. Defaults to `false`.
    ///
    /// MQTT 3 cannot negotiate the interval, so clients that request a longer one or 0 are refused.
    public var limitsMQTT3KeepAlive = false
    /// Whether retained messages are allowed. Defaults to `true`. If they are not allowed, a client that publishes a
    /// retained message is disconnected.
    public var allowsRetained = true
    /// Whether the broker retains each Sparkplug NBIRTH and DBIRTH under `$sparkplug/certificates`. The default is
    /// `false`.
    ///
    /// Clients then cannot publish below `$sparkplug`, and can read a certificate only if they may read its original
    /// topic.
    public var isSparkplugAware: Bool = false
    /// Whether messages and wills are refused if their topic has a control character or a Unicode noncharacter.
    ///
    /// Some subscribers disconnect when they receive such a topic. Defaults to `true`; `false` only logs a warning.
    public var hasStrictTopics: Bool = true
    /// Expiry intervals for messages that have none. The first rule that matches a topic applies. Defaults to none.
    ///
    /// The interval starts when the message or will is published. The deletion of a retained message gets no expiry.
    public var messageExpiryRules: [MessageExpiryRule] = []
    /// The topic filters of the messages that get a stamp. Defaults to none.
    ///
    /// A stamp consists of the user properties `dunlin-received-at`, `dunlin-client-id` and `dunlin-username`. It is
    /// added after the publish hook has run, and replaces any properties with these names. A message that would be too
    /// large with its stamp is delivered without it.
    public var stampFilters: [String] = []
    /// The Response Information for MQTT 5 clients that request it. Defaults to `nil`, which sends none.
    ///
    /// `%c` is replaced by the client identifier. (MQTT 5, section 3.2.2.3.15)
    public var responseInformation: String?
    /// The maximum number of QoS 1 and 2 messages queued for each client. Defaults to 100,000.
    ///
    /// ``queueFullPolicy`` applies at the limit. Persistent sessions in a data directory are exempt unless you assign
    /// this property.
    public var maximumQueuedMessages = 100_000 { didSet { self.hasQueueCountLimit = true } }
    /// The maximum size of each client's queue, and separately of its connection's buffer, in bytes. Defaults to
    /// 64 MiB.
    ///
    /// ``queueFullPolicy`` applies at the limit. Unless you assign this property, the queues of persistent sessions in
    /// a data directory are limited by free disk space instead.
    public var maximumQueuedBytes = 64 * 1024 * 1024 { didSet { self.hasQueueByteLimit = true } }
    /// Whether the two queue limits were set explicitly, even if to their default values.
    package var hasQueueCountLimit: Bool = false
    package var hasQueueByteLimit: Bool = false
    /// The memory for each offline client's queue when storage is enabled, in bytes. Defaults to 64 KiB.
    ///
    /// A connected client gets 256 times as much. Further messages are kept only in storage until needed.
    public var queueMemoryBytes = 64 * 1024
    /// Whether QoS 0 messages are queued for offline clients with persistent sessions. Defaults to `false`.
    public var queuesAtMostOnce = false
    /// The action to take when a client's queue is full. Defaults to dropping the new message.
    public var queueFullPolicy = QueueFullPolicy.dropNewest
    /// Whether every node rejects QoS 1 and 2 messages for a client whose queue on this node is full. Defaults to
    /// `false`.
    ///
    /// ``queueFullPolicy`` then applies only to QoS 0, and to messages that cannot be rejected and do not fit into the
    /// queue's reserve.
    public var rejectsWhenQueueFull: Bool = false
    /// The maximum number of sessions, including those of offline clients. Defaults to 1,000,000.
    ///
    /// Clients that ask for a further persistent session are refused. If ``memoryMark`` is low, the default is lower,
    /// and includes the sessions that the node would adopt in a failover.
    public var maximumSessions: Int = 1_000_000
    /// The high-water mark for resident memory. Defaults to 80% of the memory available to the process.
    ///
    /// Near the mark, the broker lowers the queue limits of slow clients, then refuses new clients with 0x89.
    public var memoryMark = MemoryMark.share(0.8)
    /// The maximum number of retained messages. Defaults to 1,000,000.
    public var maximumRetainedMessages = 1_000_000
    /// The maximum total size of retained messages, in bytes. Defaults to 1 GiB, or less if ``memoryMark`` is low.
    public var maximumRetainedBytes = 1024 * 1024 * 1024
    /// The time allowed for a new connection to send its CONNECT packet. Defaults to 10 seconds; the minimum is 1.
    public var connectTimeout: Duration = .seconds(10)
    /// The maximum session expiry interval. Defaults to `nil`: no limit. `.zero` disables persistent sessions.
    public var maximumSessionExpiryInterval: Duration?
    /// The storage for persistent sessions and retained messages. By default, they do not survive a restart.
    public var storage = StorageChoice.none
    /// When writes are flushed to disk. Defaults to `.always`.
    public var storageSync = StorageSync.always
    /// How long writes are batched. Defaults to `.zero`; the maximum is 2 seconds.
    ///
    /// Acknowledgements wait for the write. Messages delivered during the delay are never written, which reduces flash
    /// wear.
    public var writeDelay: Duration = .zero { didSet { self.writeDelay = min(self.writeDelay, WriteDelay.maximum) } }
    /// How long the disk must be full or failing before MQTT 5 messages are refused instead of delayed. Defaults to 20
    /// seconds.
    public var refusalDelay: Duration = .seconds(20)
    /// Whether the status and `$SYS` include storage statistics. False for memory storage that only feeds replicas on
    /// other nodes, since nothing in it outlives the process.
    package var showsStorage = true
    /// The policies of bridge sessions at the start, by bridge name.
    package var bridgePolicies: [String: BridgeSessionPolicy] = [:]
    /// Set for a promoted replica.
    var promotion: PromotionSettings?
    /// The name by which other nodes know the broker. If nil, the stored name is used, or else `defaultName`.
    package var name: String?
    package var defaultName = ""
    /// How long a publisher waits for peers that are linked or were linked recently. Dead peers are not waited for.
    var peerWaitMax = TimeAmount.seconds(5)
    /// The time between checks for stalled peers, while a retained message that one peer has confirmed still awaits
    /// confirmation by the others.
    var peerStallCheckInterval: TimeAmount = .milliseconds(40)
    /// The authentication and authorization settings.
    public var access = AccessConfiguration()
    /// The application's hooks for messages and subscriptions. None are set by default.
    public var hooks = BrokerHooks()
    /// Whether clients may connect from public addresses when no authentication is configured. Defaults to `false`.
    ///
    /// A listener's own policy for anonymous clients takes precedence.
    public var allowsPublicAddresses = false
    /// The interval between updates of the `$SYS` topics. Defaults to 10 seconds; `.zero` disables them.
    public var systemInterval: Duration = .seconds(10)
    /// Whether connect and disconnect events are published under `$SYS/clients`.
    package var publishesClientEvents: Bool = false
    /// The broker's logger. Defaults to one with the label `dunlin.broker`.
    public var logger = Logger(label: "dunlin.broker")

    /// The largest size that can be set, in bytes: 1 TiB, so that sums do not overflow.
    package static let bytesMax = 1 << 40

    var keepAliveLimit: UInt16? { self.maximumKeepAliveInterval.map { max(1, UInt16(intervalOf: $0)) } }
    var sessionExpiryLimit: UInt32 { self.maximumSessionExpiryInterval.map { UInt32(intervalOf: $0) } ?? .max }

    /// The number of event loops that the broker creates.
    var shardCount: Int { min(max(self.shards ?? Self.defaultShards, 1), 64) }

    static let defaultShards = max(1, ProcessorCores.available / 2)

    /// Creates a configuration with the default values.
    public init() {}
}
