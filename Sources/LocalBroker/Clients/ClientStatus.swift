public import NIOCore
public import Protocol

/// A client as its broker sees it: connected, or absent with a session that is kept.
public struct ClientStatus: Sendable, Equatable {
    /// What is known of a connection.
    public struct Connected: Sendable, Equatable {
        /// The client's address: the socket's, or the one that a proxy names.
        public var address: SocketAddress?
        /// The name of the listener that it connected to.
        public var listener: String
        /// The version of MQTT that it speaks.
        public var version: ProtocolVersion

        /// The version of MQTT as it is usually written.
        public var versionNumber: String {
            switch self.version {
            case .v31: "3.1"
            case .v311: "3.1.1"
            case .v5: "5.0"
            }
        }

        /// A connection. Public for tests.
        public init(address: SocketAddress?, listener: String, version: ProtocolVersion) {
            self.address = address
            self.listener = listener
            self.version = version
        }
    }

    /// The client identifier.
    public var id: String
    /// The user that the session belongs to; nil for an anonymous client's.
    public var userName: String?
    /// Nil while the client is away, and until it is told that it is connected.
    public var connected: Connected?
    /// When it connected or went away, by the wall clock: milliseconds since the Unix epoch.
    public var since: UInt64
    /// QoS 1 and 2 messages that wait for the client or its acknowledgement.
    public var queuedMessages: Int
    /// Nil unless a broker created this value.
    package var subscriptionCount: Int?
    /// Whether the session outlives its connection. Nil unless a broker created this value.
    package var isPersistent: Bool?

    /// A client. Public for tests.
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
    /// Whether to list only connected clients (true) or only absent ones (false); nil for both.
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
    /// There are more after the last one.
    package var hasMore: Bool
}
