import Logging
import NIOCore
import NIOPosix
import Protocol
import Support
import Synchronization

/// Authentication and authorization: the files as they were last read, and the application's own decisions.
///
/// Shared by all shards. Its lock is taken by CONNECT and when rules are compiled, never for a message.
final class AccessControl: Sendable {
    private struct State {
        /// The contents of the files, by path.
        var passwords: [String: PasswordBook] = [:]
        var rules: [String: ACLFile] = [:]
        var tokens: JWTKeySet?
    }

    let configuration: AccessConfiguration
    let listeners: ListenerAccess
    /// Whether clients from public addresses are served although nothing authenticates clients.
    private let allowsPublicAddresses: Bool
    private let state: Mutex<State>
    private let passwordKey: [UInt8]
    private let logger: Logger
    /// Whether any listener requires certificates or has a password file. Then the others are not open by default.
    private let authenticatesSomeClients: Bool
    /// Checks passwords, on threads of its own.
    private let pool: NIOThreadPool?
    private let turns: FairTurns
    let logins: DecisionPool
    let questions: DecisionPool
    /// Whether hooks or readers of events may ask about any client. Then each one that connects has a `ClientAccess` with a
    /// complete `ClientInfo` from the start. Set it before clients come.
    let keepsClientInfo = Atomic(false)

    /// Reads the files.
    ///
    /// - Throws: `BrokerError.cannotUse` for the first that is wrong.
    init(_ configuration: BrokerConfiguration) throws(BrokerError) {
        var generator = SystemRandomNumberGenerator()
        let key = (0..<32).map { _ in UInt8.random(in: .min ... .max, using: &generator) }
        let access = configuration.access
        var state = State()
        let listeners: ListenerAccess = ListenerAccess(configuration)
        for path in listeners.passwordPaths {
            state.passwords[path] = try Self.read("password file", path) { path throws(AccessFileError) in
                PasswordBook(try Self.readPasswords(path, configuration.logger), key: key)
            }
        }
        for path in listeners.aclPaths {
            state.rules[path] = try Self.read("ACL file", path) { path throws(AccessFileError) in
                try ACLFile(FileContents.readText(path))
            }
        }
        if let jwt = access.jwt {
            let tokens = try Self.read("JWT keys", Self.files(of: jwt).joined(separator: ", ")) {
                _ throws(AccessFileError) in try JWTKeySet(jwt)
            }
            tokens.logWarnings(configuration.logger)
            state.tokens = tokens
        }
        self.configuration = access
        self.allowsPublicAddresses = configuration.allowsPublicAddresses
        self.passwordKey = key
        self.listeners = listeners
        let demandsCertificates: Bool = configuration.listeners.contains { $0.tls?.clientCertificates == .required }
        self.authenticatesSomeClients = demandsCertificates || !listeners.passwordPaths.isEmpty
        self.logger = configuration.logger
        let threads = Self.passwordThreads(cores: ProcessorCores.available)
        self.turns = FairTurns(count: threads)
        self.pool = state.passwords.isEmpty ? nil : NIOThreadPool(numberOfThreads: threads)
        self.state = Mutex(state)
        self.pool?.start()
        let timeout = TimeAmount.seconds(Int64(max(1, access.decisionTimeoutSeconds)))
        let (pendingMax, timer) = (access.maximumPendingDecisions, access.decisionTimer)
        self.logins = DecisionPool(pendingMax: pendingMax, timeout: timeout, timer: timer)
        self.questions = DecisionPool(pendingMax: pendingMax, timeout: timeout, timer: timer)
    }

    private static func read<Value>(
        _ name: String,
        _ path: String,
        _ body: (String) throws(AccessFileError) -> Value
    ) throws(BrokerError) -> Value {
        do throws(AccessFileError) {
            return try body(path)
        } catch {
            // The reason may already name the file, or one of several.
            let isNamed = path.split(separator: ", ").contains { error.reason.contains("'\($0)'") }
            throw .cannotUse(what: isNamed ? name : "\(name) \(path)", reason: error.description)
        }
    }

    private static func readPasswords(_ path: String, _ logger: Logger) throws(AccessFileError) -> PasswordFile {
        let file = try PasswordFile(FileContents.readText(path))
        file.logLockedOut(path, logger)
        return file
    }

    /// How many passwords are checked at a time. With more than two cores, one is left to connected clients.
    static func passwordThreads(cores: Int) -> Int { max(1, cores > 2 ? cores - 1 : cores) }

    private static func files(of jwt: JWTConfiguration) -> [String] {
        (jwt.secretFile.map { [$0] } ?? []) + jwt.keyFiles
    }

    /// Has the files read again when they change.
    ///
    /// - Parameter onChange: called after a file's new content is in force, on any thread.
    func watchFiles(_ reloader: FileReloader, onChange: @escaping @Sendable () -> Void) {
        for path in self.listeners.passwordPaths {
            reloader.add("password file", files: [path]) { [key = self.passwordKey] in
                let earlier = self.state.withLock { $0.passwords[path] }
                let book = PasswordBook(try Self.readPasswords(path, self.logger), key: key, earlier: earlier)
                self.state.withLock { $0.passwords[path] = book }
                onChange()
            }
        }
        for path in self.listeners.aclPaths {
            reloader.add("ACL file", files: [path]) {
                let rules = try ACLFile(FileContents.readText(path))
                self.state.withLock { $0.rules[path] = rules }
                onChange()
            }
        }
        if let jwt = self.configuration.jwt {
            reloader.add("JWT keys", files: Self.files(of: jwt)) {
                let tokens = try JWTKeySet(jwt)
                tokens.logWarnings(self.logger)
                self.state.withLock { $0.tokens = tokens }
                onChange()
            }
        }
    }

    /// Ends the threads. Called before the loops end.
    func stop() async {
        self.logins.close()
        self.questions.close()
        // This fails only for a shared pool.
        try? await self.pool?.shutdownGracefully()
    }

    // MARK: Rules

    /// Whether credentials may come with rights, in place of those of the file.
    var mayGrant: Bool {
        self.configuration.jwt != nil || self.configuration.authenticator != nil
            || !self.configuration.enhancedAuthenticators.isEmpty
    }

    /// The rules for one client; nil if nothing restricts it.
    func rules(clientID: String, userName: String?, grant: TopicGrant?, acl: AccessFile) -> TopicRules? {
        var file: ACLFile?
        if let path: String = acl.resolved(self.configuration.aclFile) {
            file = self.state.withLock { $0.rules[path] } ?? ACLFile()
        }
        guard file != nil || grant != nil else { return nil }
        return (file ?? ACLFile()).rules(clientID: clientID, userName: userName, grant: grant)
    }

    /// Whether the proof that a client gave still holds.
    func isInForce(_ proof: ClientProof, userName: String?, passwords: AccessFile) -> Bool {
        switch proof.means {
        case .none: true
        case .password(let hash): userName.map { self.passwordHash(of: $0, in: passwords) == hash } ?? false
        case .token(let keyID): self.state.withLock { $0.tokens?.keys.contains { $0.id == keyID } ?? false }
        }
    }

    private func passwordHash(of user: String, in passwords: AccessFile) -> PasswordHash? {
        guard let path: String = self.passwordPath(passwords) else { return nil }
        return self.state.withLock { $0.passwords[path]?.hashes[UserName(user)] }
    }

    private func passwordPath(_ passwords: AccessFile) -> String? {
        passwords.resolved(self.configuration.passwordFile)
    }

    // MARK: Who is it

    /// Whether the application is asked, or told, about each client that connects.
    var showsClients: Bool {
        self.configuration.authenticator != nil || !self.configuration.enhancedAuthenticators.isEmpty
            || self.keepsClientInfo.load(ordering: .relaxed)
    }

    /// Authenticates a client if that takes no time; nil if `verdict` must be called.
    func immediateVerdict(
        _ request: AuthenticationRequest,
        policy: BrokerConfiguration.AnonymousPolicy?,
        passwords: AccessFile = .inherited
    ) -> LoginVerdict? {
        if self.configuration.authenticator != nil { return nil }
        if let user = request.certificateUser { return .accepted(AcceptedClient(userName: user), .none) }
        guard self.configuration.checksCredentials(with: passwords) else { return self.openVerdict(request, policy) }
        if request.isAnonymous { return Self.anonymousVerdict(request, policy ?? .nobody) }
        guard let user = request.userName, let password = request.password, let path = self.passwordPath(passwords)
        else { return nil }
        return self.state.withLock { state in
            state.passwords[path]?.known(user: user, password: password).map {
                .accepted(AcceptedClient(userName: user), .password($0))
            }
        }
    }

    /// Nothing authenticates the listener's clients. So names and passwords are ignored, and no rule for a user
    /// applies: anybody could claim to be that user.
    private func openVerdict(
        _ request: AuthenticationRequest,
        _ policy: BrokerConfiguration.AnonymousPolicy?
    ) -> LoginVerdict {
        if let policy = policy ?? (self.authenticatesSomeClients ? .nobody : nil) {
            return Self.anonymousVerdict(request, policy)
        }
        guard !self.allowsPublicAddresses, !request.isFromPrivateAddress else { return .anonymous }
        return .refused(
            .notAuthorized,
            "client refused: connections from public addresses require authentication (setting: --allow-public)"
        )
    }

    private static func anonymousVerdict(
        _ request: AuthenticationRequest,
        _ policy: BrokerConfiguration.AnonymousPolicy
    ) -> LoginVerdict {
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
            )
        case .nobody: return .refused(.notAuthorized, "client refused: anonymous access is not allowed \(setting)")
        }
    }

    /// Authenticates a client by all configured means, one after the other.
    func verdict(
        _ request: AuthenticationRequest,
        policy: BrokerConfiguration.AnonymousPolicy?,
        passwords: AccessFile,
        now: UInt64
    ) async -> LoginVerdict {
        if let verdict = await self.authenticatorVerdict(request) { return verdict }
        return await self.explained(self.ownVerdict(request, policy, passwords, now: now), request)
    }

    /// Authenticates a client by the broker's own means.
    private func ownVerdict(
        _ request: AuthenticationRequest,
        _ policy: BrokerConfiguration.AnonymousPolicy?,
        _ passwords: AccessFile,
        now: UInt64
    ) async -> LoginVerdict {
        if let user = request.certificateUser { return .accepted(AcceptedClient(userName: user), .none) }
        if request.isAnonymous { return Self.anonymousVerdict(request, policy ?? .nobody) }
        guard let password = request.password else {
            return .refused(.badUserNameOrPassword, "client refused: no password given")
        }
        if let jwt = self.configuration.jwt, JWTKeySet.looksLikeToken(password) {
            return await self.tokenVerdict(jwt, password, request, now: now)
        }
        return await self.passwordVerdict(request, password, passwords)
    }

    /// The decision of the embedder's authenticator; nil if there is none or it leaves the decision to others.
    func authenticatorVerdict(_ request: AuthenticationRequest) async -> LoginVerdict? {
        guard let authenticator = self.configuration.authenticator else { return nil }
        let decision = await PasswordTurns.$origin.withValue(request.origin) {
            await authenticator.authenticate(request)
        }
        switch decision {
        case .accept(let client): return await self.explained(Self.accepted(client), request)
        case .refuse(let reason):
            let verdict = LoginVerdict.refused(
                Self.connAckReason(reason),
                "client refused: rejected by the authenticator"
            )
            return await self.explained(verdict, request)
        case .pass: return nil
        }
    }

    /// Adds what the embedder's authenticator has to say about a refusal. Only MQTT 5 can tell the client.
    private func explained(_ verdict: LoginVerdict, _ request: AuthenticationRequest) async -> LoginVerdict {
        guard request.version == .v5, case .refused(let reason, let text) = verdict,
            let explanation = await self.configuration.authenticator?.explanation(of: reason, for: request)
        else { return verdict }
        return .explained(reason, text, explanation)
    }

    static func accepted(_ client: AcceptedClient) -> LoginVerdict {
        if let wrong = client.grant?.invalidFilter {
            return .refused(
                .notAuthorized,
                "client refused: its permissions contain the invalid topic filter '\(wrong)'"
            )
        }
        return .accepted(client, .none)
    }

    /// A reason that CONNACK may carry.
    static func connAckReason(_ reason: ReasonCode) -> ReasonCode {
        reason.isError && reason.isAllowed(in: .connAck, from: .server) ? reason : .notAuthorized
    }

    private func tokenVerdict(
        _ jwt: JWTConfiguration,
        _ token: [UInt8],
        _ request: AuthenticationRequest,
        now: UInt64
    ) async -> LoginVerdict {
        guard let keys = self.state.withLock({ $0.tokens }), let (claims, keyID) = await keys.verify(token) else {
            return .refused(.badUserNameOrPassword, "client refused: \(JWTKeySet.refusalReason(token))")
        }
        switch claims.check(jwt, userName: request.userName, now: now) {
        case .refused(let explanation):
            let owner = claims.userName(jwt).map { " (token user: '\($0.logged)')" } ?? ""
            return .refused(.badUserNameOrPassword, "client refused: \(explanation)\(owner)")
        case .accepted(let client):
            // The keys may have been read again meanwhile.
            guard self.isInForce(.token(keyID: keyID), userName: client.userName, passwords: .off) else {
                return .refused(.badUserNameOrPassword, "client refused: the token's signing key was removed")
            }
            return .accepted(client, .token(keyID: keyID))
        }
    }

    private func passwordVerdict(
        _ request: AuthenticationRequest,
        _ password: [UInt8],
        _ passwords: AccessFile
    ) async -> LoginVerdict {
        let user = request.userName ?? ""
        let refused = LoginVerdict.refused(.badUserNameOrPassword, "client refused: wrong user name or password")
        guard let path: String = self.passwordPath(passwords) else { return refused }
        let found = self.state.withLock { state in
            state.passwords[path].map { (hash: $0.hashes[UserName(user)], effort: $0.effort) }
        }
        guard let (hash, effort) = found, let pool = self.pool else { return refused }
        let isRight = await self.turns.run(for: request.origin) {
            // This throws if the client is gone or the broker stops. Then nobody needs the answer.
            try? await pool.runIfActive {
                if let hash, hash.matches(password: password) { return true }
                // A wrong password takes the same time whether the user exists or not, and whatever the number of
                // rounds.
                effort.remaining(after: hash?.effort).spend(on: password)
                return false
            }
        }
        guard let hash, isRight == true else { return refused }
        return self.state.withLock { state in
            // The file may have been read again meanwhile.
            guard state.passwords[path]?.hashes[UserName(user)] == hash else { return refused }
            state.passwords[path]?.remember(user: user, password: password, hash: hash)
            return .accepted(AcceptedClient(userName: user), .password(hash))
        }
    }

    // MARK: Enhanced authentication

    /// Begins an exchange; nil if the method is not offered.
    func beginExchange(_ method: String, _ request: AuthenticationRequest, passwords: AccessFile) -> EnhancedExchange? {
        if let own = self.configuration.enhancedAuthenticators.first(where: { $0.method == method }) {
            return EnhancedExchange(method: method, form: .own(own.begin(request)))
        }
        guard method == SCRAMServer.method, self.configuration.allowsSCRAM,
            self.passwordPath(passwords) != nil
        else { return nil }
        var generator = SystemRandomNumberGenerator()
        let nonce = Base64.encode((0..<18).map { _ in UInt8.random(in: .min ... .max, using: &generator) })
        return EnhancedExchange(method: method, form: .scram(SCRAMServer(nonce: nonce), passwords))
    }

    /// What SCRAM needs for a user.
    func scramVerifier(for user: String, passwords: AccessFile) -> SCRAMVerifier {
        var verifier: SCRAMVerifier?
        if let path: String = self.passwordPath(passwords) {
            verifier = self.state.withLock { $0.passwords[path]?.scramVerifier(for: user) }
        }
        return verifier ?? SCRAMVerifier(salt: self.passwordKey, iterations: PasswordHash.defaultIterations)
    }

    /// The client proved its password by SCRAM with this verifier.
    func verdict(provedBy verifier: SCRAMVerifier, user: String, passwords: AccessFile) -> LoginVerdict {
        let hash: PasswordHash? = self.passwordHash(of: user, in: passwords)
        guard let hash, hash.scram == verifier else {
            return .refused(.notAuthorized, "client refused: the password has changed")
        }
        return .accepted(AcceptedClient(userName: user), .password(hash))
    }
}
