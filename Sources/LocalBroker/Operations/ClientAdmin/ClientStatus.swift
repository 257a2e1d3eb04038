public import NIOCore
public import Protocol

/// The status of a connected client, or of an offline client with a persistent session.
public struct ClientStatus: Sendable, Equatable {
    /// The details of a client's connection.
    public struct Connected: Sendable, Equatable {
        /// The client's address: the socket's, or the one that a proxy names.
        public var address: SocketAddress?
        /// The name of the listener that accepted the connection.
        public var listener: String
        /// The connection's MQTT version.
        public var version: ProtocolVersion

        /// The MQTT version as text, such as `3.1.1`.
        public var versionNumber: String {
            switch self.version {
            case .v31: "3.1"
            case .v311: "3.1.1"
            case .v5: "5.0"
            }
        }

        /// Creates connection details, for example in a test.
        public init(address: SocketAddress?, listener: String, version: ProtocolVersion) {
            self.address = address
            self.listener = listener
            self.version = version
        }
    }

    /// The client identifier.
    public var id: String
    /// The user who owns the session, or `nil` for an anonymous client.
    public var userName: String?
    /// The connection, or `nil` if the client is offline or has not yet been sent CONNACK.
    public var connected: Connected?
    /// The time at which the client connected or disconnected, in milliseconds since the Unix epoch.
    public var since: UInt64
    /// The number of QoS 1 and 2 messages that are queued for the client or in flight.
    public var queuedMessages: Int
    /// Nil unless a broker created this value.
    package var subscriptionCount: Int?
    /// Whether the session outlives its connection. Nil unless a broker created this value.
    package var isPersistent: Bool?
    package var exposure: FailoverExposure?
    /// The keep alive in seconds; nil while the client is offline.
    package var keepAlive: Int?

    /// Creates a client status, for example in a test.
    public init(id: String, userName: String?, connected: Connected?, since: UInt64, queuedMessages: Int) {
        self.id = id
        self.userName = userName
        self.connected = connected
        self.since = since
        self.queuedMessages = queuedMessages
    }

    /// Compares the public properties.
    public static func == (left: ClientStatus, right: ClientStatus) -> Bool {
        left.id == right.id && left.userName == right.userName && left.connected == right.connected
            && left.since == right.since && left.queuedMessages == right.queuedMessages
    }
}

/// Which clients to list, and how many at a time.
package struct ClientQuery: Sendable {
    /// The pattern that identifiers must match; nil for all.
    package var pattern: IdentifierPattern?
    package var search: ClientSearch?
    /// What identifiers must begin with.
    var prefix = ""
    /// Whether to list only connected clients (true) or only offline ones (false); nil for both.
    package var isConnected: Bool?
    /// List only clients after this identifier.
    package var after: String?
    package var countMax: Int

    package init(
        pattern: IdentifierPattern? = nil,
        isConnected: Bool? = nil,
        after: String? = nil,
        countMax: Int
    ) {
        self.pattern = pattern
        self.isConnected = isConnected
        self.after = after
        self.countMax = countMax
    }
}

/// Clients ordered by their identifiers, each once.
package struct ClientPage: Sendable, Equatable {
    package var clients: [ClientStatus]
    /// Whether more clients follow this page.
    package var hasMore: Bool
}
