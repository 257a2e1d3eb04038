public import NIOCore
public import Protocol
import Support

/// A client that wants to connect, as authenticators see it.
public struct AuthenticationRequest: Sendable {
    /// The client identifier, also where the broker chose it.
    public var clientID: String
    /// Nil or empty if the client names no user.
    public var userName: String?
    /// Nil or empty if the client has none.
    public var password: [UInt8]?
    public var version: ProtocolVersion
    /// Where the client connects from; nil if that is not known.
    public var remoteAddress: SocketAddress?
    /// Whether a proxy with a public address, which may be anybody, has named the client's address.
    var isBehindPublicProxy = false
    /// The name of the listener it came to.
    public var listener: String
    /// The common name of the client's certificate, which has been verified; nil if it showed none. With `usesWholeSubject`
    /// its whole subject.
    public var certificateName: String?
    /// The client's certificate in DER, which has been verified; nil if it showed none.
    public var certificate: [UInt8]?
    /// The method of enhanced authentication that the client asks for; nil if it brings its credentials in CONNECT.
    public var authenticationMethod: String?
    /// The CONNECT, without the password: with the will, the user properties and all else that the client has said.
    public var connect: Connect
    /// Whether the certificate's name is the user name, in place of the one in CONNECT.
    var isUserNameFromCertificate = false

    /// A client that wants to connect. Public so that authenticators can be tested.
    ///
    /// - Parameter connect: nil for a CONNECT that says only what the other arguments say.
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

    /// A client whose connection is known.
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

    /// Whether the client is in a private network, and so is the proxy that says so.
    var isFromPrivateAddress: Bool { !self.isBehindPublicProxy && AddressRule.isPrivate(self.remoteAddress) }

    /// The client's network address.
    var origin: AddressOrigin? { self.remoteAddress.flatMap { AddressOrigin($0) } }

    /// Whether the client has no credentials. Many clients send fields that nobody has filled in as empty ones.
    var isAnonymous: Bool { (self.userName ?? "").isEmpty && (self.password ?? []).isEmpty }
}

/// The decision of an authenticator.
public enum AuthenticationDecision: Sendable {
    case accept(AcceptedClient)
    /// The reason, which an MQTT 5 client is told: one that CONNACK may carry.
    case refuse(ReasonCode)
    /// The next means decides: tokens, the password file, or the policy for anonymous clients.
    case pass
}

/// Authenticates clients when they connect. Clients that ask for enhanced authentication come here first, and go on
/// with it if the decision is `pass`. Only the client's own connection waits.
public protocol Authenticator: Sendable {
    /// Authenticates one client. Called on any thread. After `decisionTimeoutSeconds` the task is cancelled and the
    /// client refused.
    func authenticate(_ request: AuthenticationRequest) async -> AuthenticationDecision

    /// Explains to an MQTT 5 client why it is refused: by this authenticator, or after its `pass` by a token or password
    /// or for the lack of them. Called right after that, within the same time. Nil for the reason code alone, which is the
    /// default.
    func explanation(of reason: ReasonCode, for request: AuthenticationRequest) async -> RefusalExplanation?
}

extension Authenticator {
    /// Explains nothing.
    public func explanation(of reason: ReasonCode, for request: AuthenticationRequest) async -> RefusalExplanation? {
        nil
    }
}

/// What a client that is refused is told, beside the reason code. What is no valid MQTT string, or makes the answer larger
/// than the client takes, is left out.
public struct RefusalExplanation: Sendable, Hashable {
    /// For the people who look after the client; most clients write it to their log.
    public var text: String?
    /// Other servers for the client, with blanks between them: `10.0.0.5:8883 gateway-2.example.org`. Goes only with the
    /// reasons `useAnotherServer` and `serverMoved`.
    public var server: String?

    /// A text, servers, or both.
    public init(text: String? = nil, server: String? = nil) {
        self.text = text
        self.server = server
    }

    /// What may be sent with a reason: all of it if that is possible, else the first part that is. Where another server
    /// is helps a client more than the text.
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
    /// What the client wants to do.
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

/// Authorizes messages, wills and subscriptions that the rules allow. Only the client's own packets wait for the
/// answer, which holds for `decisionCacheSeconds`. What a client published before it closed its connection is still
/// authorized and delivered.
public protocol Authorizer: Sendable {
    /// Authorizes one action. Called on any thread. After `decisionTimeoutSeconds` the task is cancelled and the action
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

/// One exchange with one client.
public protocol EnhancedAuthentication: Sendable {
    /// Takes the Authentication Data of the client's CONNECT or AUTH, and decides how the exchange goes on. Not called
    /// again before it has returned.
    func onData(_ data: [UInt8]?) async -> EnhancedAuthenticationStep
}

/// How an exchange goes on.
public enum EnhancedAuthenticationStep: Sendable {
    /// Sends an AUTH packet with this data and waits for the client's answer.
    case challenge([UInt8]?)
    /// Accepts the client, with this data in CONNACK or AUTH.
    case accept(AcceptedClient, data: [UInt8]?)
    /// Refuses the client with a reason that CONNACK may carry.
    case refuse(ReasonCode)
}
