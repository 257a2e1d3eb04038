/// Who may connect to a broker, and what they may do. By default nothing is asked of clients from private addresses.
public struct AccessConfiguration: Sendable {
    /// A file of user names and password hashes, as `PasswordFile` describes it.
    public var passwordFile: String?
    /// A file of rules that say who may publish and subscribe to what, as `ACLFile` describes it. With such a file
    /// everything that no rule allows is denied.
    public var aclFile: String?
    /// Whether the users and roles of the cluster's directory apply, on every listener. Its users and anonymous clients
    /// may then do only what a role or the ACL file allows. A `Broker` that is no `ClusterNode` has an empty directory.
    public var usesDirectory: Bool = false
    /// Whether a retained message is given to new subscribers only while the ACL file lets the client that published it
    /// write to its topic. Messages of clients with a `TopicGrant` are not judged.
    public var checksRetainedSource = false
    /// How JSON Web Tokens in the password field are checked; nil if they are not accepted.
    public var jwt: JWTConfiguration?
    /// Whether the users of the password file may prove their password by SCRAM-SHA-256 (MQTT 5 only).
    public var allowsSCRAM = true
    /// The embedding application's own authentication, asked before all other means.
    public var authenticator: (any Authenticator)?
    /// The embedding application's own authorization, asked about what the rules allow.
    public var authorizer: (any Authorizer)?
    /// The embedding application's own methods of enhanced authentication (MQTT 5, section 4.12).
    public var enhancedAuthenticators: [any EnhancedAuthenticator] = []
    /// Seconds that an authenticator or authorizer may take; then the answer is no.
    public var decisionTimeoutSeconds = 10
    /// Seconds for which an authorizer's answer holds for the same client, action and topic; 0 to ask each time. Up to 32 topics of
    /// at most 256 bytes are remembered for each client. Answers about subscriptions are not.
    public var decisionCacheSeconds = 60
    /// How many clients may wait for authentication, and how many questions for an authorizer. Beyond that clients are
    /// refused with 0x89 (server busy), and questions are answered with no.
    public var maximumPendingDecisions = 500
    /// Checks the credentials of users that neither the directory nor the password file has.
    package var service: (any AuthenticationService)?
    var decisionTimer = DecisionTimer()

    /// The defaults.
    public init() {}

    /// Whether anything authenticates the clients of a listener that inherits the password file.
    var authenticates: Bool { self.checksCredentials(with: .inherited) }

    /// Whether anything authenticates the clients of a listener with this password file.
    func checksCredentials(with passwords: AccessFile) -> Bool {
        if passwords.resolved(self.passwordFile) != nil || self.usesDirectory || self.service != nil { return true }
        return self.jwt != nil || self.authenticator != nil || !self.enhancedAuthenticators.isEmpty
    }
}

extension BrokerConfiguration {
    /// Which clients are served without authentication.
    public enum AnonymousPolicy: String, Sendable, CaseIterable {
        /// Those from loopback, private and link-local addresses.
        case privateAddresses
        /// All, also from public addresses.
        case everyone
        /// None.
        case nobody
    }
}
