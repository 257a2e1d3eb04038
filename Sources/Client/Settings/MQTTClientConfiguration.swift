public import Logging
public import Protocol

/// Everything a client can be told.
public struct MQTTClientConfiguration: Sendable {
    /// Which version of MQTT is spoken.
    public enum Version: Hashable, Sendable {
        /// MQTT 3.1, for old servers.
        case v31
        /// MQTT 3.1.1.
        case v311
        /// MQTT 5.0.
        case v5
        /// MQTT 5.0, or 3.1.1 with a server that does not know it.
        case newest
    }

    /// How long the server keeps the session after a connection has ended.
    public enum SessionLife: Hashable, Sendable {
        /// Each connection begins a new one.
        case connection
        /// Subscriptions and messages wait so long for the client. MQTT 3.1.1 cannot say how long.
        case kept(seconds: UInt32)
    }

    /// Any of them will do: they are members of one cluster, or the session is not kept.
    public var servers: [ServerAddress]
    /// Who the client is. If it is empty the server chooses a name, and the session ends with the connection.
    public var clientID: String
    public var version = Version.newest
    public var session = SessionLife.connection
    /// Whether the client's first connection ends an earlier session that was kept.
    public var startsNewSession = false
    public var credentials = Credentials.none
    public var tls = ClientTLS()
    /// What the server publishes when the client is gone without a word.
    public var will: Will?
    /// A connection that is silent for so long is checked.
    public var keepAliveSeconds: UInt16 = 60
    /// What else CONNECT says, as user properties or that response information is wanted. (MQTT 5)
    public var connectProperties = Properties()
    /// How long the server may take for an answer before the connection is given up.
    public var responseSeconds = 10
    public var reconnect = Reconnect()
    /// Whether the members of a Dunlin cluster that the server names are tried, too, after `servers`. (MQTT 5)
    public var learnsServers = true
    /// The address of this machine that connections begin at; nil for the one that the system chooses.
    public var localAddress: String?
    /// How many QoS 1 and 2 messages are on their way to the server at most.
    public var maximumInflight = 1000
    /// How many QoS 1 and 2 messages the server may send before the application has finished some. (MQTT 5)
    public var receiveMaximum: UInt16 = 1000
    /// The largest packet that is taken, in bytes.
    public var maximumPacketSize = 16 * 1024 * 1024
    /// Some servers end a connection that asks for more at once.
    public var filtersPerPacket = 100
    public var queue = OfflineQueue()
    public var logger = Logger(label: "mqtt.client")
    /// Receives a line for each packet sent or received, on the client's event loop.
    package var packetTrace: (@Sendable (String) -> Void)?

    public init(servers: [ServerAddress], clientID: String = "") {
        self.servers = servers
        self.clientID = clientID
    }

    /// - Throws: an error that names the setting and what it takes.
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
        try require(self.responseSeconds > 0, "responseSeconds must be at least 1")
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
    /// What is tried first.
    var first: ProtocolVersion {
        switch self {
        case .v31: .v31
        case .v311: .v311
        case .v5, .newest: .v5
        }
    }
}

/// Who the client says it is.
public struct Credentials: Sendable {
    enum Kind: Sendable {
        case none
        case password(userName: String?, password: [UInt8]?)
        case enhanced(@Sendable () -> any EnhancedLogin)
        case provider(@Sendable () async throws -> Credentials)
    }

    let kind: Kind

    /// Nothing, or what a certificate says.
    public static let none = Credentials(kind: .none)

    public static func password(_ userName: String, _ password: String) -> Credentials {
        Credentials(kind: .password(userName: userName, password: Array(password.utf8)))
    }

    /// A user without a password, a password that is no text, or a token. MQTT 3.1.1 takes no password without a user name.
    public static func userName(_ userName: String?, password: [UInt8]?) -> Credentials {
        Credentials(kind: .password(userName: userName, password: password))
    }

    /// A password that is proved and never sent: SCRAM-SHA-256. (MQTT 5)
    public static func scram(_ userName: String, _ password: String) -> Credentials {
        .enhanced { SCRAMLogin(userName, password) }
    }

    /// A login in several steps. (MQTT 5)
    ///
    /// - Parameter begin: makes one for each connection.
    public static func enhanced(_ begin: @escaping @Sendable () -> any EnhancedLogin) -> Credentials {
        Credentials(kind: .enhanced(begin))
    }

    /// Asked before each connection, as for tokens that expire. An error counts as a connection that failed.
    public static func provider(_ provide: @escaping @Sendable () async throws -> Credentials) -> Credentials {
        Credentials(kind: .provider(provide))
    }
}

/// What happens while there is no connection.
public struct Reconnect: Sendable {
    /// Whether the client comes back after a connection that ended, or an attempt that failed.
    public var isOn = true
    /// Whether the client ends if no server takes it at its start: what is wrong then is often an address.
    public var endsWithoutFirst = false
    /// The longest pause after all servers have failed once, in seconds. It doubles with each round.
    public var firstPauseSeconds = 0.5
    public var longestPauseSeconds = 30.0
    /// Overrules what ends the client: for which answers of a server it goes on trying. Nil: it ends after those that no further
    /// attempt can change, as a wrong password.
    public var isFinal: (@Sendable (ReasonCode) -> Bool)?

    public init() {}

    func ends(after reason: ReasonCode) -> Bool {
        self.isFinal?(reason) ?? reason.isFinalForClients
    }
}

/// What may wait for a connection, or for a server that is slow.
public struct OfflineQueue: Hashable, Sendable {
    /// What happens when it is full.
    public enum WhenFull: Hashable, Sendable {
        /// Who publishes waits.
        case wait
        /// What comes is refused with an error.
        case refuse
    }

    public var count: Int
    public var bytes: Int
    /// A directory of the client's own where messages wait on disk: a new process goes on where the last one has ended. Nil for
    /// memory only.
    public var directory: String?
    public var whenFull: WhenFull
    /// Whether QoS 0 messages wait for a connection, too. They are refused otherwise: after an outage they would be old.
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
