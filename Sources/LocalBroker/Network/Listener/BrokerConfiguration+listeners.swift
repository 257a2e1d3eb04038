public import Protocol

extension BrokerConfiguration {
    /// An address that MQTT clients connect to, and the settings for those clients.
    ///
    /// `tls` and `webSocket` are independent of each other: each combination is possible.
    public struct Listener: Sendable {
        /// A version of the Internet Protocol.
        public enum IPVersion: Sendable {
            case v4
            case v6
        }

        /// Names the listener in logs and metrics, and for `Broker.address(ofListener:)`.
        public var name: String
        /// An IP address, a host name or the name of a network interface. `0.0.0.0` means all IPv4 addresses, and `::`
        /// all addresses. A host name stands for all its addresses, and an interface for its first IPv4 and first IPv6
        /// address.
        public var host: String
        /// Restricts the listener to one IP version; nil for whichever `host` has.
        public var ipVersion: IPVersion?
        /// The TCP port; 0 selects a free one.
        public var port: Int
        /// Which clients are served without credentials; nil for the default:
        /// * nobody, if `BrokerConfiguration.access` sets up authentication or any listener has a password file,
        ///   or if another listener requires certificates;
        /// * everybody, if this listener requires certificates and nothing else authenticates;
        /// * else clients from loopback and private addresses, or all with `allowsPublicAddresses`.
        ///
        /// Wrong credentials are refused, unless nothing authenticates this listener's clients; then they are ignored.
        public var anonymous: AnonymousPolicy?
        /// The password file for this listener's clients. Tokens and authenticators apply to all listeners.
        public var passwordFile: AccessFile = .inherited
        /// The ACL file for this listener's clients.
        public var aclFile: AccessFile = .inherited
        /// The TLS settings; nil for unencrypted connections.
        public var tls: TLSOptions?
        /// How MQTT is carried over WebSocket (RFC 6455); nil for MQTT directly on the connection.
        public var webSocket: WebSocketOptions?
        /// Whether every connection begins with a PROXY protocol header, version 1 or 2, that names the client's
        /// address.
        ///
        /// A connection without one is closed. Make sure that only proxies can reach the listener, as a header can
        /// claim any address.
        public var acceptsProxyProtocol: Bool
        /// How many connections this listener may have. Beyond that CONNECT is refused with 0x89. Nil for no limit of
        /// its own.
        public var maximumConnections: Int?
        /// How fast connections are accepted. Others wait in the system's backlog. Nil for no limit.
        public var connectRate: Rate? = Rate(perSecond: 10_000)
        /// The maximum number of connections in the system's accept backlog. Beyond it, the clients' operating systems
        /// retry automatically. The system may have a lower limit, such as `net.core.somaxconn` on Linux.
        public var backlog = 4096
        /// The path of a Unix socket to listen on, instead of `host` and `port`. Its clients count as having a private
        /// address. Any user with access to the socket's directory can connect.
        public var socketPath: String?
        /// A prefix that ends with a slash, such as `hall2/`. It is added to the topics and filters of the listener's
        /// clients, and removed from the topics that they receive. ACLs and hooks see the full topic.
        public var mountPoint: String?
        /// The maximum QoS granted to subscriptions. A client that publishes at a higher QoS is disconnected.
        public var maximumQoS = QoS.exactlyOnce
        /// The versions of MQTT that are served.
        public var protocolVersions = ProtocolVersion.allCases
        /// Whether a client may connect with an empty identifier, so that the broker assigns one.
        public var allowsEmptyClientID = true
        /// The prefix of assigned client identifiers: up to 64 printable ASCII characters without spaces.
        public var assignedClientIDPrefix = "dunlin-"
        /// Whether a client's user name replaces its identifier. Clients without one are refused.
        public var usesUserNameAsClientID = false

        /// A listener on `host` and `port`.
        public init(
            name: String = "mqtt",
            host: String,
            port: Int,
            tls: TLSOptions? = nil,
            webSocket: WebSocketOptions? = nil,
            acceptsProxyProtocol: Bool = false
        ) {
            self.name = name
            self.host = host
            self.port = port
            self.tls = tls
            self.webSocket = webSocket
            self.acceptsProxyProtocol = acceptsProxyProtocol
        }
    }
}

extension BrokerConfiguration.Listener {
    /// The requirements for a WebSocket client's request.
    public struct WebSocketOptions: Sendable {
        /// The path of the request, without a query. `/` is served as well.
        public var path: String
        /// The allowed origins of web pages and apps, such as `https://example.org` or `capacitor://localhost`.
        /// Defaults to `nil`, which allows any. On a listener that trusts clients for their private address alone,
        /// `nil` allows only apps, and pages on `localhost` or private IP addresses.
        ///
        /// A browser lets any page open a WebSocket to any address that it can reach, and the broker sees only the
        /// browser's address.
        public var allowedOrigins: [String]?

        /// Creates options for serving MQTT over WebSocket at `path`.
        public init(path: String = "/mqtt", allowedOrigins: [String]? = nil) {
            self.path = path
            self.allowedOrigins = allowedOrigins
        }
    }
}

extension BrokerConfiguration.Listener {
    package static let prefixBytesMax = 64

    package static func isClientIDPrefix(_ text: String) -> Bool {
        text.utf8.count <= Self.prefixBytesMax && text.utf8.allSatisfy { (0x21...0x7e).contains($0) }
    }

    func validate() throws(BrokerError) {
        if let text = self.mountPoint, MountPoint(text) == nil {
            throw .cannotUse(what: "mount point \(text)", reason: "expected \(MountPoint.valid)")
        }
        guard Self.isClientIDPrefix(self.assignedClientIDPrefix) else {
            throw .cannotUse(
                what: "client ID prefix",
                reason: "expected up to \(Self.prefixBytesMax) printable ASCII characters without spaces"
            )
        }
    }
}
