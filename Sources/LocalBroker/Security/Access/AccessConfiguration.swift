/// A broker's authentication and authorization settings.
///
/// By default, clients at loopback and private addresses have full access without credentials.
public struct AccessConfiguration: Sendable {
    /// The path of a password file in the format of `PasswordFile`. Defaults to `nil`.
    public var passwordFile: String?
    /// The path of an ``ACLFile``, which denies everything that it does not allow. Defaults to `nil`.
    public var aclFile: String?
    /// Whether the users and roles of the cluster's directory apply on every listener. Defaults to `false`.
    ///
    /// Directory users and anonymous clients may then do only what a role or the ACL file allows. A standalone
    /// ``Broker`` has an empty directory.
    public var usesDirectory: Bool = false
    /// Whether new subscribers receive a retained message only while its publisher may still write to the topic.
    /// Defaults to `false`.
    ///
    /// Messages from clients with a `TopicGrant` are not checked.
    public var checksRetainedSource = false
    /// The settings for JSON Web Tokens in the password field. Defaults to `nil`, which disables them.
    public var jwt: JWTConfiguration?
    /// Whether MQTT 5 clients may authenticate with SCRAM-SHA-256. Defaults to `true`.
    public var allowsSCRAM = true
    /// A custom authenticator, which is called before the built-in methods.
    public var authenticator: (any Authenticator)?
    /// A custom authorizer, which is called for operations that the ACL allows.
    public var authorizer: (any Authorizer)?
    /// Custom methods of enhanced authentication (MQTT 5, section 4.12).
    public var enhancedAuthenticators: [any EnhancedAuthenticator] = []
    /// The time allowed for an authenticator or authorizer, rounded up to at least one whole second. Defaults to 10
    /// seconds. A timeout denies the request.
    public var decisionTimeout: Duration = .seconds(10)
    /// How long an authorizer's publish decisions are cached, rounded up to seconds. Defaults to 60 seconds; `.zero`
    /// disables the cache.
    ///
    /// Each client's cache holds up to 32 topics of at most 256 bytes. Decisions about subscriptions are not cached.
    public var decisionCache: Duration = .seconds(60)
    /// The maximum number of pending logins, and separately of pending authorization requests. Defaults to 500.
    ///
    /// Further clients are refused with 0x89 (Server busy), and further authorization requests are denied.
    public var maximumPendingDecisions = 500
    /// The IP addresses and networks of HTTP proxies, such as `10.0.0.5` or `fd00::/64`, whose `X-Forwarded-For` header
    /// gives the address of a WebSocket client. Defaults to none.
    ///
    /// The client's address is the rightmost entry that is not a trusted proxy. Bans, limits, logs, hooks and the rule
    /// for private addresses use it. If that entry is missing or invalid, the client has the proxy's address and counts
    /// as public. A proxy on a Unix socket counts as `127.0.0.1`. An invalid value keeps the broker from starting.
    public var trustedProxies: [String] = []
    /// Checks the credentials of users that neither the directory nor the password file has.
    package var service: (any AuthenticationService)?
    var decisionTimer = DecisionTimer()

    /// Creates a configuration with the default values.
    public init() {}

    /// Whether anything authenticates the clients of a listener that inherits the password file.
    var authenticates: Bool { self.checksCredentials(with: .inherited) }

    /// Whether credentials may carry permissions that replace those of the ACL file.
    var mayGrant: Bool {
        self.jwt != nil || self.authenticator != nil || !self.enhancedAuthenticators.isEmpty || self.service != nil
    }

    /// Whether anything authenticates the clients of a listener with this password file.
    func checksCredentials(with passwords: AccessFile) -> Bool {
        if passwords.resolved(self.passwordFile) != nil || self.usesDirectory || self.service != nil { return true }
        return self.jwt != nil || self.authenticator != nil || !self.enhancedAuthenticators.isEmpty
    }
}

extension BrokerConfiguration {
    /// The clients that may connect without authentication.
    public enum AnonymousPolicy: String, Sendable, CaseIterable {
        /// Clients at loopback, private and link-local addresses.
        case privateAddresses
        /// All clients, including those at public addresses.
        case everyone
        /// All clients must authenticate.
        case nobody
    }
}
