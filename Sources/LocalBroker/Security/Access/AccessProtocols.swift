public import NIOCore
public import Protocol
import Support

/// The credentials and connection details of a client to authenticate.
public struct AuthenticationRequest: Sendable {
    /// The client identifier, which the broker may have assigned.
    public var clientID: String
    /// The user name. It is `nil` or empty if the client sent none.
    public var userName: String?
    /// The password. It is `nil` or empty if the client sent none.
    public var password: [UInt8]?
    public var version: ProtocolVersion
    /// The client's address, if known.
    public var remoteAddress: SocketAddress?
    /// Whether the client's address was reported by a proxy with a public address, which cannot be trusted.
    var isBehindPublicProxy = false
    /// The name of the listener that accepted the connection.
    public var listener: String
    /// The common name of the verified client certificate, if any. With `usesWholeSubject`, it is the full subject.
    public var certificateName: String?
    /// The verified client certificate in DER, if any.
    public var certificate: [UInt8]?
    /// The requested method of enhanced authentication, if any.
    public var authenticationMethod: String?
    /// The client's CONNECT packet, including its will and user properties, but without the password.
    public var connect: Connect
    /// Whether the certificate's name is the user name, in place of the one in CONNECT.
    var isUserNameFromCertificate = false

    /// Creates a request, for example to test an authenticator.
    ///
    /// - Parameter connect: The CONNECT packet, or `nil` to derive one from the other arguments.
    public init(
        clientID: String,
        userName: String? = nil,
        password: [UInt8]? = nil,
        version: ProtocolVersion = .v5,
        remoteAddress: SocketAddress? = nil,
        listener: String = "mqtt",
        certificateName: String? = nil,
        certificate: [UInt8]? = nil,
        authenticationMethod: String? = nil,
        connect: Connect? = nil
    ) {
        self.clientID = clientID
        self.userName = userName
        self.password = password
        self.version = version
        self.remoteAddress = remoteAddress
        self.listener = listener
        self.certificateName = certificateName
        self.certificate = certificate
        self.authenticationMethod = authenticationMethod
        if let connect {
            self.connect = connect
        } else {
            self.connect = Connect(version: version, clientIdentifier: clientID, userName: userName)
            self.connect.properties.authenticationMethod = authenticationMethod
        }
        self.connect.password = nil
    }

    /// Creates a request with the internal details of the client's connection.
    init(
        clientID: String,
        userName: String? = nil,
        password: [UInt8]? = nil,
        version: ProtocolVersion,
        remoteAddress: SocketAddress?,
        isBehindPublicProxy: Bool,
        listener: String,
        certificateName: String? = nil,
        certificate: [UInt8]? = nil,
        authenticationMethod: String? = nil,
        isUserNameFromCertificate: Bool = false,
        connect: Connect? = nil
    ) {
        self.init(
            clientID: clientID,
            userName: userName,
            password: password,
            version: version,
            remoteAddress: remoteAddress,
            listener: listener,
            certificateName: certificateName,
            certificate: certificate,
            authenticationMethod: authenticationMethod,
            connect: connect
        )
        self.isBehindPublicProxy = isBehindPublicProxy
        self.isUserNameFromCertificate = isUserNameFromCertificate
    }

    /// The user that the client's certificate names.
    var certificateUser: String? { self.isUserNameFromCertificate ? self.certificateName : nil }

    /// Whether the client is on a private network, as is any proxy that reported its address.
    var isFromPrivateAddress: Bool { !self.isBehindPublicProxy && AddressRule.isPrivate(self.remoteAddress) }

    /// The client's network address.
    var origin: AddressOrigin? { self.remoteAddress.flatMap { AddressOrigin($0) } }

    /// Whether the client has no credentials. Many clients send unset fields as empty ones.
    var isAnonymous: Bool { (self.userName ?? "").isEmpty && (self.password ?? []).isEmpty }
}

/// The decision of an authenticator.
public enum AuthenticationDecision: Sendable {
    /// Accepts the client.
    case accept(AcceptedClient)
    /// Refuses the client with a reason code that is valid in CONNACK.
    case refuse(ReasonCode)
    /// Defers to the next method, such as tokens, the password file or the policy for anonymous clients.
    case pass
}

/// Authenticates clients when they connect.
///
/// A pending decision delays only the client concerned. A client that requests enhanced authentication continues with
/// it if the decision is `pass`.
public protocol Authenticator: Sendable {
    /// Authenticates one client. Called on any thread. After `decisionTimeout` the task is cancelled and the
    /// client refused.
    func authenticate(_ request: AuthenticationRequest) async -> AuthenticationDecision

    /// Returns an explanation for a refused MQTT 5 client, or `nil` to send only the reason code.
    ///
    /// The broker calls this method after this authenticator refuses a client, or returns `pass` for a client whose
    /// token or password is then invalid or missing. This call and `authenticate(_:)` share one timeout.
    func explanation(of reason: ReasonCode, for request: AuthenticationRequest) async -> RefusalExplanation?
}

extension Authenticator {
    /// Returns `nil`, so that the client receives only the reason code.
    public func explanation(of reason: ReasonCode, for request: AuthenticationRequest) async -> RefusalExplanation? {
        nil
    }
}

/// Details that accompany the reason code when a client is refused.
///
/// A value is omitted if it is not a valid MQTT string, or would exceed the client's maximum packet size.
public struct RefusalExplanation: Sendable, Hashable {
    /// A human-readable Reason String.
    public var text: String?
    /// Other servers to try, separated by spaces, as in `10.0.0.5:8883 gateway-2.example.org`. It is sent only with
    /// `useAnotherServer` and `serverMoved`.
    public var server: String?

    /// Creates an explanation.
    public init(text: String? = nil, server: String? = nil) {
        self.text = text
        self.server = server
    }

    /// The variants to try, in order of preference: both values, then only the server reference, then only the text.
    /// The server reference helps a client more than the text.
    func parts(for reason: ReasonCode) -> [RefusalExplanation] {
        let server = reason == .useAnotherServer || reason == .serverMoved ? self.server : nil
        return [
            RefusalExplanation(text: self.text, server: server), RefusalExplanation(server: server),
            RefusalExplanation(text: self.text),
        ]
    }
}

/// A message that a client wants to publish, or a filter it wants to subscribe to.
public struct AuthorizationRequest: Sendable {
    /// The operation to authorize.
    public enum Action: Sendable, Hashable {
        case publish(qos: QoS, retain: Bool)
        case subscribe
    }

    public var action: Action
    /// The topic name, or the filter without `$share/<group>/`.
    public var topic: String
    public var clientID: String
    public var userName: String?
}

/// The decision of an authorizer.
public enum AuthorizationDecision: Sendable, Hashable {
    case allow
    case deny
}

/// Authorizes messages, wills and subscriptions that the ACL allows.
///
/// A pending decision delays only that client's packets. Publish decisions are cached for `decisionCache`.
/// Messages that a client sent before it disconnected are still authorized and delivered.
public protocol Authorizer: Sendable {
    /// Authorizes one action. Called on any thread. After `decisionTimeout` the task is cancelled and the action
    /// denied. An MQTT 3 client that is waiting for an acknowledgement is then disconnected without one.
    func authorize(_ request: AuthorizationRequest) async -> AuthorizationDecision
}

/// A method of enhanced authentication (MQTT 5, section 4.12).
public protocol EnhancedAuthenticator: Sendable {
    /// The Authentication Method that clients ask for.
    var method: String { get }

    /// Begins an exchange with one client, when it connects or authenticates again.
    func begin(_ request: AuthenticationRequest) -> any EnhancedAuthentication
}

/// The broker's side of one enhanced authentication exchange.
public protocol EnhancedAuthentication: Sendable {
    /// Processes the Authentication Data of a CONNECT or AUTH packet and returns the next step. Calls never overlap.
    func onData(_ data: [UInt8]?) async -> EnhancedAuthenticationStep
}

/// The next step of an enhanced authentication exchange.
public enum EnhancedAuthenticationStep: Sendable {
    /// Sends an AUTH packet with this data and waits for the client's response.
    case challenge([UInt8]?)
    /// Accepts the client, with this data in CONNACK or AUTH.
    case accept(AcceptedClient, data: [UInt8]?)
    /// Refuses the client with a reason that CONNACK may carry.
    case refuse(ReasonCode)
}
