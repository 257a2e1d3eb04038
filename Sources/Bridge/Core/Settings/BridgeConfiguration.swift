public import DunlinFiles

/// The settings of a bridge, which forwards topics between this node and another MQTT broker.
///
/// Durations other than ``batchTime`` are rounded up to whole seconds.
public struct BridgeConfiguration: Hashable, Sendable {
    /// The MQTT version used with the remote broker.
    public enum Version: String, Hashable, Sendable, CaseIterable {
        /// MQTT 5, falling back to 3.1.1.
        case automatic = "auto"
        case v5 = "5"
        case v311 = "3.1.1"
        case v31 = "3.1"
    }

    /// Which messages are dropped when the queue is full.
    public enum QueueFull: String, Hashable, Sendable, CaseIterable {
        case dropOldest = "drop-oldest"
        case dropNewest = "drop-newest"
    }

    /// A cloud service whose documented limits the bridge observes.
    public enum Service: String, Hashable, Sendable, CaseIterable {
        case aws
        case eventGrid = "event-grid"
        case iotHub = "iot-hub"
        /// An ordinary broker.
        case generic = "none"
    }

    /// Identifies the bridge and its queue in the cluster.
    public var name: String
    /// The remote broker's `mqtt`, `mqtts`, `ws` or `wss` URLs, tried in order.
    public var addresses: [String]
    /// The client identifier at the remote broker.
    public var clientID: String
    /// Rules for local messages that are sent to the remote broker.
    public var outgoing: [BridgeRule] = []
    /// Rules for remote messages that are published locally.
    public var incoming: [BridgeRule] = []
    /// Rules for both directions, written like outgoing rules.
    public var both: [BridgeRule] = []
    /// Whether outgoing messages are raised to their rule's QoS. If `false`, the rule's QoS is only a maximum. Defaults
    /// to `true`.
    public var upgradesQoS: Bool = true
    /// Whether outgoing messages keep their retain flag. Defaults to `true`.
    public var forwardsRetain: Bool = true

    public var userName: String?
    public var password: String?
    /// A file that contains the password. It is read before each connection attempt.
    public var passwordFile: String?
    /// A PEM file or directory with the trusted certificate authorities; nil for those of the system.
    public var caFile: String?
    /// The client certificate with its chain, in PEM.
    public var certificateFile: String?
    public var privateKeyFile: String?
    /// The trusted certificate authorities in memory. If set, `caFile` is ignored.
    public var caPEM: InMemoryPEM?
    /// The client certificate with its chain in memory. If set, `certificateFile` is ignored.
    public var certificatePEM: InMemoryPEM?
    /// The client certificate's private key in memory. If set, `privateKeyFile` is ignored.
    public var privateKeyPEM: InMemoryPEM?
    /// The name that the remote certificate must have; nil for the host of the address.
    public var serverName: String?
    /// Protocols offered through ALPN.
    public var applicationProtocols: [String] = []
    /// The `http` URL of a proxy that tunnels the connection with the CONNECT method.
    public var proxy: String?
    public var proxyUserName: String?
    public var proxyPassword: String?
    /// A file that contains the proxy's password. It is read before each connection attempt.
    public var proxyPasswordFile: String?

    /// The MQTT version used with the remote broker. Defaults to `.automatic`.
    public var version: Version = .automatic
    /// Whether MQTT 3 connections first try the bridge bit, which prevents echoes and preserves retain flags. Defaults
    /// to `true`.
    public var triesBridgeProtocol: Bool = true
    /// The keep alive of the remote connection. Defaults to 60 seconds; `.zero` disables it.
    public var keepAlive: Duration = .seconds(60)
    /// How long the remote broker keeps the session. Defaults to seven days.
    ///
    /// `.zero` requests a clean session. With `UInt32.max` seconds or more, the session never expires.
    public var sessionExpiry: Duration = .seconds(604_800)

    /// Whether the connection is compressed if the remote broker is a Dunlin node. Defaults to `true`.
    public var usesCompression: Bool = true
    /// How long an outgoing message may wait, so that it shares its network packets with later ones. Defaults to
    /// `.zero`, with which a message waits for at most one round trip. The maximum is one hour.
    public var batchTime: Duration = .zero

    /// The size of the queue; nil for a share of the disk, or 64 MiB without a data directory. With 0, nothing is queued
    /// while the bridge is disconnected.
    public var queueBytes: Int?
    /// Which messages are dropped when the queue is full. Defaults to `.dropOldest`.
    public var queueFull: QueueFull = .dropOldest
    /// How long after its publication a queued message expires; nil for no limit.
    public var queueAge: Duration?
    /// The maximum number of unacknowledged outgoing messages; nil for the remote's limit, or 20 with MQTT 3.
    public var maximumInflight: Int?
    /// The largest outgoing packet, in bytes; nil for the remote's limit.
    public var maximumPacketSize: Int?
    /// The maximum number of outgoing messages per second; nil for no limit.
    public var messageRate: Int?
    /// The maximum delay between connection attempts. Defaults to 60 seconds.
    public var maximumRetry: Duration = .seconds(60)
    /// How long the bridge waits for an acknowledgement before it reconnects. Defaults to 60 seconds.
    public var acknowledgementTimeout: Duration = .seconds(60)

    /// A remote topic with a retained `1` while the bridge is connected, and `0` otherwise.
    public var stateTopic: String?
    /// A local topic with a retained `1` while the bridge is connected, and `0` otherwise.
    public var localStateTopic: String?
    /// The remote topic for the cluster's health, a retained JSON message that bypasses the queue; nil for none.
    public var healthTopic: String?
    /// The cloud service whose limits apply. Defaults to `nil`, which detects the service from the host name.
    public var service: Service?
    /// The source IP address of connections; nil for any.
    public var bindAddress: String?
    /// The names of the nodes that may run the bridge; empty for all.
    public var nodes: [String] = []

    /// Creates a bridge with default settings. It needs at least one rule.
    public init(
        name: String,
        to addresses: [String],
        clientID: String,
        outgoing: [BridgeRule] = [],
        incoming: [BridgeRule] = []
    ) {
        self.name = name
        self.addresses = addresses
        self.clientID = clientID
        self.outgoing = outgoing
        self.incoming = incoming
    }

    package var caSource: PEMSource? { PEMSource(self.caPEM, or: self.caFile) }
    package var certificateSource: PEMSource? { PEMSource(self.certificatePEM, or: self.certificateFile) }
    package var privateKeySource: PEMSource? { PEMSource(self.privateKeyPEM, or: self.privateKeyFile) }
}

extension BridgeConfiguration: CustomStringConvertible, CustomReflectable {
    /// The bridge's name and client identifier. It never includes the password.
    public var description: String { "bridge \(self.name) (client ID \(self.clientID))" }

    /// Keeps the password out of `dump`.
    public var customMirror: Mirror {
        Mirror(
            self,
            children: [
                "name": self.name, "clientID": self.clientID, "outgoing": self.outgoing, "incoming": self.incoming,
                "both": self.both,
            ]
        )
    }
}
