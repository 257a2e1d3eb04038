public import Logging
public import Protocol

/// The configuration of an ``MQTTClient``.
public struct MQTTClientConfiguration: Sendable {
    /// The MQTT version to use.
    public enum Version: Hashable, Sendable {
        /// MQTT 3.1, for old servers.
        case v31
        /// MQTT 3.1.1.
        case v311
        /// MQTT 5.0.
        case v5
        /// MQTT 5.0, falling back to 3.1.1 if the server does not support it.
        case newest
    }

    /// How long the server keeps the session after a connection has ended.
    public enum SessionLife: Hashable, Sendable {
        /// The session ends with the connection.
        case connection
        /// The session persists for `expiry`, rounded up to whole seconds, or without limit if it is `nil`. With MQTT 3,
        /// the server decides for how long.
        case persistent(expiry: Duration?)
    }

    /// The servers to connect to. A session can resume at another server only if they belong to one cluster.
    public var servers: [ServerAddress]
    /// The client identifier. If it is empty, the server assigns one. Persistent sessions and MQTT 3.1 require it.
    public var clientID: String
    /// The MQTT version. Defaults to `.newest`.
    public var version = Version.newest
    /// The lifetime of the session. Defaults to `.connection`.
    public var session = SessionLife.connection
    /// Whether the first connection discards an existing persistent session. Defaults to `false`.
    public var startsNewSession = false
    /// The credentials to authenticate with. Defaults to `.none`.
    public var credentials = Credentials.none
    /// The TLS settings for `mqtts://` and `wss://` servers.
    public var tls = ClientTLS()
    /// The message that the server publishes if the connection closes without DISCONNECT. Defaults to `nil`.
    public var will: Will?
    /// The idle time after which the client sends PINGREQ. Defaults to 60 seconds; zero disables it.
    ///
    /// It is rounded up to whole seconds and limited to 65,535.
    public var keepAlive: Duration = .seconds(60)
    /// Additional CONNECT properties, such as user properties. MQTT 5 only.
    public var connectProperties = Properties()
    /// How long to wait for a response before closing the connection, rounded up to whole seconds. Defaults to 10
    /// seconds, and must be positive.
    public var responseTimeout: Duration = .seconds(10)
    /// The reconnection policy.
    public var reconnect = Reconnect()
    /// Whether to try the nodes that a Dunlin server advertises, after `servers`. Defaults to `true`. MQTT 5 only.
    public var learnsServers = true
    /// The source address of connections. Defaults to `nil`, which lets the system choose.
    public var localAddress: String?
    /// The maximum number of QoS 1 and 2 messages in flight to the server. Defaults to 1,000.
    public var maximumInflight = 1000
    /// The maximum number of QoS 1 and 2 messages in flight from the server. Defaults to 1,000. MQTT 5 only.
    public var receiveMaximum: UInt16 = 1000
    /// The maximum size of an incoming packet, in bytes. Defaults to 16 MiB.
    public var maximumPacketSize = 16 * 1024 * 1024
    /// The maximum number of topic filters in one packet, which some servers limit. Defaults to 100.
    public var filtersPerPacket = 100
    /// The limits and location of the outgoing queue.
    public var queue = OfflineQueue()
    public var logger = Logger(label: "mqtt.client")
    /// Receives a line for each packet sent or received, on the client's event loop.
    package var packetTrace: (@Sendable (String) -> Void)?
    /// The client fails when this many connections have ended without an acknowledgement of the same message. An MQTT 3
    /// server can refuse a message only by closing the connection.
    package var connectionsPerMessageMax: Int = .max

    public init(servers: [ServerAddress], clientID: String = "") {
        self.servers = servers
        self.clientID = clientID
    }

    /// - Throws: an error that names the invalid setting and its valid values.
    func validate() throws(MQTTError) {
        func require(_ condition: Bool, _ text: String) throws(MQTTError) {
            if !condition { throw MQTTError(.invalidConfiguration, text) }
        }
        try require(!self.servers.isEmpty, "servers must contain at least one address")
        try require(self.clientID.utf8.count <= 65_535, "clientID must not exceed 65,535 bytes")
        try require(
            !self.clientID.isEmpty || self.session == .connection,
            "a persistent session requires a clientID"
        )
        try require(!self.clientID.isEmpty || self.version != .v31, "MQTT 3.1 requires a clientID")
        try require(
            self.queue.directory == nil || self.session != .connection,
            """
            queue.directory requires a persistent session; without one, the server treats retransmitted messages as \
            new
            """
        )
        try require(self.responseTimeout > .zero, "responseTimeout must be positive, such as 10 seconds")
        try require(
            self.reconnect.firstPause >= .zero && self.reconnect.longestPause >= .zero,
            "reconnect.firstPause and reconnect.longestPause must not be negative; the defaults are 0.5 and 30 seconds"
        )
        try require(
            self.maximumInflight > 0 && self.maximumInflight <= 65_535,
            "maximumInflight must be between 1 and 65535"
        )
        try require(self.receiveMaximum > 0, "receiveMaximum must be between 1 and 65535")
        try require(self.filtersPerPacket > 0, "filtersPerPacket must be at least 1")
        try require(self.maximumPacketSize >= 64, "maximumPacketSize must be at least 64")
        if let will, !TopicName.isValid(will.topic) {
            throw MQTTError(.invalidConfiguration, "the will topic \(will.topic) is not a valid topic name")
        }
    }
}

extension MQTTClientConfiguration.Version {
    /// The protocol version that is tried first.
    var first: ProtocolVersion {
        switch self {
        case .v31: .v31
        case .v311: .v311
        case .v5, .newest: .v5
        }
    }
}

/// The credentials that a client authenticates with.
public struct Credentials: Sendable {
    enum Kind: Sendable {
        case none
        case password(userName: String?, password: [UInt8]?)
        case enhanced(@Sendable () -> any EnhancedLogin)
        case provider(@Sendable () async throws -> Credentials)
    }

    let kind: Kind

    /// No credentials, other than a client certificate if one is configured.
    public static let none = Credentials(kind: .none)

    /// A user name and password.
    public static func password(_ userName: String, _ password: String) -> Credentials {
        Credentials(kind: .password(userName: userName, password: Array(password.utf8)))
    }

    /// An optional user name and an optional binary password or token. MQTT 3.1.1 allows a password only with a user
    /// name.
    public static func userName(_ userName: String?, password: [UInt8]?) -> Credentials {
        Credentials(kind: .password(userName: userName, password: password))
    }

    /// SCRAM-SHA-256 authentication, which never sends the password. MQTT 5 only.
    public static func scram(_ userName: String, _ password: String) -> Credentials {
        .enhanced { SCRAMLogin(userName, password) }
    }

    /// A custom method of enhanced authentication. MQTT 5 only.
    ///
    /// - Parameter begin: Creates the exchange for each connection.
    public static func enhanced(_ begin: @escaping @Sendable () -> any EnhancedLogin) -> Credentials {
        Credentials(kind: .enhanced(begin))
    }

    /// Credentials that are fetched before each connection, such as tokens that expire. If the closure throws, that
    /// connection attempt fails.
    public static func provider(_ provide: @escaping @Sendable () async throws -> Credentials) -> Credentials {
        Credentials(kind: .provider(provide))
    }
}

/// A client's reconnection policy.
public struct Reconnect: Sendable {
    /// Whether the client reconnects after a lost connection or a failed attempt. Defaults to `true`.
    public var isEnabled: Bool = true
    /// Whether the client stops if its first round of attempts fails, as with a wrong address. Defaults to `false`.
    public var requiresInitialConnection: Bool = false
    /// The maximum delay after all servers have failed once. Defaults to 0.5 seconds, and doubles each round.
    public var firstPause: Duration = .milliseconds(500)
    /// The upper limit of the delay between rounds. Defaults to 30 seconds.
    public var longestPause: Duration = .seconds(30)
    /// Returns `true` for the reason codes that stop the client instead of causing a reconnection.
    ///
    /// Defaults to `nil`, which stops the client on errors that retrying cannot fix, such as a wrong password.
    public var isFinal: (@Sendable (ReasonCode) -> Bool)?

    public init() {}

    func ends(after reason: ReasonCode) -> Bool {
        self.isFinal?(reason) ?? reason.isFinalForClients
    }
}

/// The settings of the outgoing queue, which holds messages while the server is unreachable or slow.
public struct OfflineQueue: Hashable, Sendable {
    /// The behavior of a full queue.
    public enum WhenFull: Hashable, Sendable {
        /// Publishing waits until there is room.
        case wait
        /// Publishing throws an error with the code `queueFull`.
        case refuse
    }

    /// The maximum number of queued messages. Defaults to 10,000.
    public var count: Int
    /// The maximum total size of queued messages, in bytes. Defaults to 16 MiB.
    public var bytes: Int
    /// The directory that stores the queue across restarts. Defaults to `nil`, which keeps it only in memory.
    ///
    /// Each client needs its own directory and a persistent session.
    public var directory: String?
    /// The behavior of a full queue. Defaults to `.wait`.
    public var whenFull: WhenFull
    /// Whether QoS 0 messages are queued while disconnected, instead of refused. Defaults to `false`, because they
    /// would be stale after an outage.
    public var keepsQoS0: Bool

    public init(
        directory: String? = nil,
        count: Int = 10_000,
        bytes: Int = 16 << 20,
        whenFull: WhenFull = .wait,
        keepsQoS0: Bool = false
    ) {
        self.directory = directory
        self.count = count
        self.bytes = bytes
        self.whenFull = whenFull
        self.keepsQoS0 = keepsQoS0
    }
}
