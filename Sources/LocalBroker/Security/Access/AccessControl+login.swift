import Protocol
import Support
import Synchronization

/// The order in which the sources of authentication are asked.
extension AccessControl {
    static let ignoredUsers: String =
        "this node's data or cluster has users, but it cannot authenticate them (setting: --users, or --anonymous)"
    static let missingRestrictions: String = """
        this node's data or cluster has logins or an ACL, but its settings lack them; add them, or set --anonymous to \
        admit clients without them
        """

    /// Why the node admits no client by default, although its settings have no logins; nil if it does admit them.
    var refusalOfOpenAccess: String? {
        self.directory.ignoresUsers ? Self.ignoredUsers : self.restrictions.areMissing ? Self.missingRestrictions : nil
    }

    /// Whether the application authenticates or observes each connecting client, and so needs its details.
    var showsClients: Bool {
        self.configuration.authenticator != nil || !self.configuration.enhancedAuthenticators.isEmpty
            || self.keepsClientInfo.load(ordering: .relaxed)
    }

    /// Authenticates a client if that is possible without waiting. If this returns nil, call `loginResult`.
    func immediateResult(
        _ request: AuthenticationRequest,
        policy: BrokerConfiguration.AnonymousPolicy?,
        passwords: AccessFile = .inherited
    ) -> LoginResult? {
        if self.configuration.authenticator != nil { return nil }
        if let user = request.certificateUser { return .accepted(AcceptedClient(userName: user), .none) }
        guard self.configuration.checksCredentials(with: passwords) else { return self.openResult(request, policy) }
        if request.isAnonymous { return Self.anonymousResult(request, policy ?? .nobody) }
        guard let user = request.userName, let password = request.password else { return nil }
        return self.cachedResult(user: user, password: password, passwords)
    }

    /// Decides for a listener without authentication. User names and passwords are ignored, and no user's ACL rules
    /// apply, since anyone could claim to be that user.
    private func openResult(
        _ request: AuthenticationRequest,
        _ policy: BrokerConfiguration.AnonymousPolicy?
    ) -> LoginResult {
        if let policy = policy ?? (self.authenticatesSomeClients ? .nobody : nil) {
            return Self.anonymousResult(request, policy)
        }
        if let reason: String = self.refusalOfOpenAccess {
            return .refused(.notAuthorized, "client refused: \(reason)")
        }
        guard !self.allowsPublicAddresses, !request.isFromPrivateAddress else { return .anonymous }
        return .refused(
            .notAuthorized,
            """
            client refused: connections from public addresses require authentication (setting: --allow-public)\
            \(Self.proxyAdvice(request))
            """
        )
    }

    private static func proxyAdvice(_ request: AuthenticationRequest) -> String {
        guard AddressRule.isPrivate(request.remoteAddress) else { return "" }
        return "; the client came through a proxy that is public, or not trusted (setting: --ws-trusted-proxy)"
    }

    private static func anonymousResult(
        _ request: AuthenticationRequest,
        _ policy: BrokerConfiguration.AnonymousPolicy
    ) -> LoginResult {
        var setting: String {
            let name = request.listener
            let hasFlag = ["mqtt", "mqtts", "ws", "wss"].contains(name)
            let own = hasFlag ? "--\(name)-anonymous for this listener" : "'anonymous' in listener \(name)"
            return "(setting: --anonymous, or \(own))"
        }
        switch policy {
        case .everyone: return .anonymous
        case .privateAddresses where request.isFromPrivateAddress: return .anonymous
        case .privateAddresses:
            return .refused(
                .notAuthorized,
                "client refused: anonymous access from public addresses is not allowed \(setting)"
                    + Self.proxyAdvice(request)
            )
        case .nobody: return .refused(.notAuthorized, "client refused: anonymous access is not allowed \(setting)")
        }
    }

    /// Authenticates a client by all configured means, one after the other.
    func loginResult(
        _ request: AuthenticationRequest,
        policy: BrokerConfiguration.AnonymousPolicy?,
        passwords: AccessFile,
        now: UInt64
    ) async -> LoginResult {
        if let loginResult = await self.authenticatorResult(request) { return loginResult }
        return await self.explained(self.ownResult(request, policy, passwords, now: now), request)
    }

    /// Authenticates a client by the broker's own means.
    private func ownResult(
        _ request: AuthenticationRequest,
        _ policy: BrokerConfiguration.AnonymousPolicy?,
        _ passwords: AccessFile,
        now: UInt64
    ) async -> LoginResult {
        if let user = request.certificateUser { return .accepted(AcceptedClient(userName: user), .none) }
        if request.isAnonymous { return Self.anonymousResult(request, policy ?? .nobody) }
        if let tokens = self.tokens, let password = request.password, JWTKeySet.looksLikeToken(password) {
            return await tokens.loginResult(password, userName: request.userName, now: now)
        }
        if let service = self.service(for: request, passwords) {
            return await service.loginResult(request, now: now)
        }
        guard let password = request.password else {
            return .refused(.badUserNameOrPassword, "client refused: no password given")
        }
        return await self.passwordResult(request, password, passwords)
    }

    /// The authentication service to ask about this login. Nil if there is none, or if the credentials are checked
    /// locally: as a token, or against the directory or a password file.
    func service(for request: AuthenticationRequest, _ passwords: AccessFile) -> (any AuthenticationService)? {
        guard let service: any AuthenticationService = self.configuration.service,
            self.tokens == nil || !JWTKeySet.looksLikeToken(request.password ?? []),
            self.requiredHashes(of: request.userName ?? "", in: passwords) == nil
        else { return nil }
        return service
    }

    /// The decision of the application's authenticator; nil if there is none or it returns `pass`.
    func authenticatorResult(_ request: AuthenticationRequest) async -> LoginResult? {
        guard let authenticator = self.configuration.authenticator else { return nil }
        let decision = await PasswordHashPool.$origin.withValue(request.origin) {
            await authenticator.authenticate(request)
        }
        switch decision {
        case .accept(let client): return await self.explained(Self.accepted(client), request)
        case .refuse(let reason):
            let loginResult = LoginResult.refused(
                Self.connAckReason(reason),
                "client refused: rejected by the authenticator"
            )
            return await self.explained(loginResult, request)
        case .pass: return nil
        }
    }

    /// Adds the application's explanation to a refusal. Only MQTT 5 can send it to the client.
    private func explained(_ loginResult: LoginResult, _ request: AuthenticationRequest) async -> LoginResult {
        guard request.version == .v5, case .refused(let reason, let text) = loginResult,
            let explanation = await self.configuration.authenticator?.explanation(of: reason, for: request)
        else { return loginResult }
        return .explained(reason, text, explanation)
    }

    static func accepted(_ client: AcceptedClient) -> LoginResult {
        if let wrong = client.grant?.invalidFilter {
            return .refused(
                .notAuthorized,
                "client refused: its permissions contain the invalid topic filter '\(wrong)'"
            )
        }
        return .accepted(client, .none)
    }

    /// Returns `reason` if it is an error code that CONNACK may carry, and `notAuthorized` otherwise.
    static func connAckReason(_ reason: ReasonCode) -> ReasonCode {
        reason.isError && reason.isAllowed(in: .connAck, from: .server) ? reason : .notAuthorized
    }

    /// Begins an exchange; nil if the method is not offered.
    func beginExchange(_ method: String, _ request: AuthenticationRequest, passwords: AccessFile) -> EnhancedExchange? {
        if let own = self.configuration.enhancedAuthenticators.first(where: { $0.method == method }) {
            return EnhancedExchange(method: method, form: .own(own.begin(request)))
        }
        guard method == SCRAMServer.method, self.configuration.allowsSCRAM,
            self.passwordPath(passwords) != nil || self.configuration.usesDirectory
        else { return nil }
        var generator = SystemRandomNumberGenerator()
        let nonce = Base64.encode((0..<18).map { _ in UInt8.random(in: .min ... .max, using: &generator) })
        return EnhancedExchange(method: method, form: .scram(SCRAMServer(nonce: nonce), passwords))
    }
}
