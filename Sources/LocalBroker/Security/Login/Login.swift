import Logging
import NIOCore
import Protocol

/// Authenticates the client of one CONNECT, from the ban check to the result. Owned by the connection's event loop.
final class Login {
    /// What the connection must do next.
    enum Step {
        /// Send AUTH, and pass the client's response to `onAuth`.
        case challenge(method: String, data: [UInt8]?)
        /// - Parameter text: for the log.
        case refuse(ReasonCode, text: String, level: Logger.Level = .warning, RefusalExplanation? = nil)
        /// - Parameter method: the method of enhanced authentication, if any.
        case accept(AcceptedClient, AuthenticatedIdentity, method: String?)
    }

    /// The request. Its client ID is replaced by the user name if the listener has `usesUserNameAsClientID`.
    private(set) var request: AuthenticationRequest
    /// The data of the last step of enhanced authentication, for CONNACK.
    private(set) var finalData: [UInt8]?
    /// The client's rules changed while it was waiting for its session.
    var hasNewRules: Bool = false
    private let listener: ListenerContext
    private let shared: BrokerShared
    private let eventLoop: any EventLoop
    /// Nil once the login is cancelled.
    private var onStep: ((Step) -> Void)?
    private var task: Task<Void, Never>?
    private var exchange: EnhancedExchange?

    /// - Parameter onStep: called on the event loop, possibly before `start` returns.
    init(
        _ request: AuthenticationRequest,
        listener: ListenerContext,
        shared: BrokerShared,
        eventLoop: any EventLoop,
        onStep: @escaping (Step) -> Void
    ) {
        self.request = request
        self.listener = listener
        self.shared = shared
        self.eventLoop = eventLoop
        self.onStep = onStep
    }

    /// The user that the client claims to be.
    var userName: String? { self.exchange?.userName ?? self.request.certificateUser ?? self.request.userName }
    private var access: AccessControl { self.shared.access }
    private var passwords: AccessFile { self.listener.configuration.passwordFile }

    /// - Parameter data: the authentication data in CONNECT.
    func start(data: [UInt8]?) {
        let claimedID: String? = self.listener.configuration.usesUserNameAsClientID ? nil : self.request.clientID
        if let ban: Revocation = self.ban(clientID: claimedID, userName: self.userName) { return self.refuse(ban) }
        if self.access.restrictions.lackACL { return self.refuse(.notAuthorized, AccessControl.missingRestrictions) }
        if let tls = self.listener.tls?.options, tls.userNameFromCertificate, tls.clientCertificates == .required,
            self.request.certificateName == nil
        {
            return self.refuse(.badUserNameOrPassword, "its certificate contains no user name")
        }
        if let method: String = self.request.authenticationMethod { return self.beginExchange(method, data) }
        if self.listener.isForAdministrator, self.request.isAnonymous, !self.shared.configuration.isOpenToLocalUsers {
            let grant = TopicGrant(publish: ["#"], subscribe: ["#", "$SYS/#"])
            return self.accept(AcceptedClient(userName: nil, grant: grant), .none)
        }
        let (access, request, passwords) = (self.access, self.request, self.passwords)
        let policy: BrokerConfiguration.AnonymousPolicy? = self.listener.anonymousPolicy(access)
        if let result: LoginResult = access.immediateResult(request, policy: policy, passwords: passwords) {
            return self.onLoginResult(result)
        }
        let now: UInt64 = self.shared.wallClock() / 1000
        self.decide {
            await access.loginResult(request, policy: policy, passwords: passwords, now: now)
        } then: { result in
            if let result { self.onLoginResult(result) }
        }
    }

    /// The client has responded to a challenge.
    func onAuth(_ auth: Auth, ifValid: () -> Void) throws(ProtocolError) {
        guard let exchange = self.exchange else { preconditionFailure("AUTH is awaited without an exchange") }
        try exchange.validate(auth)
        ifValid()
        self.continueExchange(exchange, auth.properties.authenticationData)
    }

    func cancel() {
        self.onStep = nil
        self.task?.cancel()
        self.exchange?.cancel()
    }

    func onLoginResult(_ result: LoginResult) {
        switch result {
        case .refused(let reason, let text): self.onStep?(.refuse(reason, text: text))
        case .explained(let reason, let text, let explanation): self.onStep?(.refuse(reason, text: text, explanation))
        case .accepted(let client, let identity): self.accept(client, identity)
        }
    }

    private func accept(_ client: AcceptedClient, _ identity: AuthenticatedIdentity) {
        // The files may have been reloaded in the meantime.
        guard self.access.isInForce(identity, userName: client.userName, passwords: self.passwords) else {
            return self.refuse(.notAuthorized, "its credentials are no longer valid")
        }
        if self.listener.configuration.usesUserNameAsClientID {
            // If the broker checks no credentials, an unverified user name will do, because clients can then choose any
            // client ID anyway.
            let isChecked: Bool = self.access.configuration.checksCredentials(with: self.passwords)
            guard let name: String = client.userName ?? (isChecked ? nil : self.request.userName), !name.isEmpty else {
                return self.refuse(.notAuthorized, "a user name is required (setting: --user-name-as-client-id)")
            }
            self.request.clientID = name
        }
        // Bans are checked again, because only now are the client ID and the user name final.
        let clientID: String = self.request.clientID
        let revocation: Revocation? =
            self.ban(clientID: clientID, userName: client.userName)
            ?? self.access.directory.lock(clientID: clientID, userName: client.userName)
        if let revocation { return self.refuse(revocation) }
        self.onStep?(.accept(client, identity, method: self.exchange.take()?.method))
    }

    private func ban(clientID: String?, userName: String?) -> Revocation? {
        let address: SocketAddress? = self.request.remoteAddress
        return self.access.directory.ban(
            clientID: clientID,
            userName: userName,
            address: address,
            now: self.shared.wallClock
        )
    }

    private func refuse(_ reason: ReasonCode, _ explanation: String) {
        self.refuse(Revocation(reason, explanation))
    }

    private func refuse(_ revocation: Revocation) {
        self.onStep?(
            .refuse(revocation.reason, text: "client refused: \(revocation.explanation)", level: revocation.level)
        )
    }

    /// Runs `work` outside the event loop, and passes its result to `then` unless the login has been cancelled.
    private func decide(work: @escaping @Sendable () async -> LoginResult?, then: @escaping (LoginResult?) -> Void) {
        let bound = NIOLoopBound((login: self, then: then), eventLoop: self.eventLoop)
        let isLocal: Bool = self.access.service(for: self.request, self.passwords) == nil
        self.task = (isLocal ? self.access.logins : self.access.serviceLogins).decide(
            for: self.request.origin,
            on: self.eventLoop,
            busy: .refused(.serverBusy, "client refused: too many authentication requests in progress"),
            late: { .refused(.serverBusy, "client refused: authentication timed out") },
            work: work,
            then: { result in
                if bound.value.login.onStep != nil { bound.value.then(result) }
            }
        )
    }

    // MARK: Enhanced authentication

    /// Begins enhanced authentication, unless the application's authenticator, which is asked first, decides otherwise.
    private func beginExchange(_ method: String, _ data: [UInt8]?) {
        let (access, request) = (self.access, self.request)
        guard let exchange: EnhancedExchange = access.beginExchange(method, request, passwords: self.passwords) else {
            // An unsupported authentication method must end the connection. [MQTT-4.12.0-1]
            return self.refuse(.badAuthenticationMethod, "unsupported authentication method")
        }
        self.exchange = exchange
        guard access.configuration.authenticator != nil else { return self.continueExchange(exchange, data) }
        self.decide {
            await access.authenticatorResult(request)
        } then: { result in
            if let result { self.onLoginResult(result) } else { self.continueExchange(exchange, data) }
        }
    }

    private func continueExchange(_ exchange: EnhancedExchange, _ data: [UInt8]?) {
        exchange.onData(data, from: self.request.origin, access: self.access, loop: self.eventLoop) { outcome in
            guard self.onStep != nil, self.exchange === exchange else { return }
            switch outcome {
            case .challenge(let data): self.onStep?(.challenge(method: exchange.method, data: data))
            case .decided(let result, let data):
                self.finalData = data
                self.onExchangeResult(result)
            }
        }
    }

    /// Handles the result of enhanced authentication. The authenticated user must match the user that the certificate
    /// names or, if it names none, the user in CONNECT.
    private func onExchangeResult(_ result: LoginResult) {
        guard case .accepted(let client, _) = result,
            let claimed: String = self.request.certificateUser ?? self.request.userName, !claimed.isEmpty,
            client.userName.map({ UserName($0) }) != UserName(claimed)
        else { return self.onLoginResult(result) }
        let source: String = self.request.certificateUser == nil ? "CONNECT" : "its certificate"
        self.refuse(.notAuthorized, "the user name in \(source) does not match the authenticated user")
    }
}

@available(*, unavailable)
extension Login: Sendable {}

extension ListenerContext {
    /// The policy for clients without credentials. If each client must have a valid certificate and nothing else
    /// authenticates, the certificate suffices.
    func anonymousPolicy(_ access: AccessControl) -> BrokerConfiguration.AnonymousPolicy? {
        guard self.configuration.anonymous == nil, self.configuration.tls?.clientCertificates == .required,
            !access.configuration.checksCredentials(with: self.configuration.passwordFile)
        else { return self.configuration.anonymous }
        return .everyone
    }
}
