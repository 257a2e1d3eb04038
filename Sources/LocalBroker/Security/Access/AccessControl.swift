import Logging
import NIOCore
import NIOPosix
import Support
import Synchronization

/// Authentication and authorization: the directory, the files as they were last read, and the application's own
/// decisions.
///
/// Shared by all shards. Its lock is taken by CONNECT and when rules are compiled, never for a message.
final class AccessControl: Sendable {
    struct State {
        /// The contents of the files, by path.
        var passwords: [String: PasswordTable] = [:]
        var rules: [String: ACLFile] = [:]
    }

    let configuration: AccessConfiguration
    private let isSparkplugAware: Bool
    let listeners: ListenerAccess
    let directory: DirectoryAccess
    let restrictions: KnownRestrictions
    let tokens: TokenVerifier?
    /// Whether clients from public addresses are accepted even though no authentication is configured.
    let allowsPublicAddresses: Bool
    let trustedProxies: TrustedProxies
    let state: Mutex<State>
    let verifiedPasswords = VerifiedPasswords()
    let refusedPasswords = RefusedPasswords()
    private let logger: Logger
    /// Whether any listener requires certificates or has a password file. If so, the other listeners refuse anonymous
    /// clients by default.
    let authenticatesSomeClients: Bool
    /// The dedicated threads on which passwords are checked.
    let pool: NIOThreadPool?
    let scheduler: FairScheduler
    let logins: DecisionPool
    /// A separate pool for logins through the authentication service, so that they cannot crowd out local users.
    let serviceLogins: DecisionPool
    let checks: DecisionPool
    /// Whether hooks or event readers may need the details of any client. If so, every client gets a `ClientAccess`
    /// with a complete `ClientInfo` when it connects. Set it before accepting clients.
    let keepsClientInfo = Atomic(false)
    private let hasWarnedAboutUsers = Atomic<Bool>(false)
    private let hasWarnedAboutRestrictions: Atomic<Bool> = Atomic(false)

    /// Reads the files.
    ///
    /// - Throws: `BrokerError.cannotUse` for the first invalid file.
    init(_ configuration: BrokerConfiguration) throws(BrokerError) {
        var generator = SystemRandomNumberGenerator()
        let key = (0..<32).map { _ in UInt8.random(in: .min ... .max, using: &generator) }
        let access = configuration.access
        self.isSparkplugAware = configuration.isSparkplugAware
        self.trustedProxies = try TrustedProxies(access.trustedProxies)
        var state = State()
        let listeners: ListenerAccess = ListenerAccess(configuration)
        for path in listeners.passwordPaths {
            state.passwords[path] = try Self.read("password file", path) { path throws(AccessFileError) in
                PasswordTable(try Self.readPasswords(path, configuration.logger))
            }
        }
        for path in listeners.aclPaths {
            state.rules[path] = try Self.read("ACL file", path) { path throws(AccessFileError) in
                try Self.readRules(path, configuration.logger)
            }
        }
        self.tokens = try TokenVerifier(configuration)
        self.directory = DirectoryAccess(hasUsers: access.usesDirectory, key: key)
        self.restrictions = KnownRestrictions(configuration)
        self.configuration = access
        self.allowsPublicAddresses = configuration.allowsPublicAddresses
        self.listeners = listeners
        let demandsCertificates: Bool = configuration.listeners.contains { $0.tls?.clientCertificates == .required }
        self.authenticatesSomeClients = demandsCertificates || !listeners.passwordPaths.isEmpty
        self.logger = configuration.logger
        let threads = Self.passwordThreads(cores: ProcessorCores.available)
        self.scheduler = FairScheduler(count: threads)
        self.pool = state.passwords.isEmpty && !access.usesDirectory ? nil : NIOThreadPool(numberOfThreads: threads)
        self.state = Mutex(state)
        self.pool?.start()
        let timeout = max(.seconds(1), access.decisionTimeout.settingTime)
        let (pendingMax, timer) = (access.maximumPendingDecisions, access.decisionTimer)
        self.logins = DecisionPool(pendingMax: pendingMax, timeout: timeout, timer: timer)
        self.serviceLogins = DecisionPool(pendingMax: pendingMax, timeout: .minutes(1), timer: timer)
        self.checks = DecisionPool(pendingMax: pendingMax, timeout: timeout, timer: timer)
    }

    private static func read<Value>(
        _ name: String,
        _ path: String,
        _ body: (String) throws(AccessFileError) -> Value
    ) throws(BrokerError) -> Value {
        do throws(AccessFileError) {
            return try body(path)
        } catch {
            // The reason may already name the file, or one of the files if `path` lists several.
            let isNamed = path.split(separator: ", ").contains { error.reason.contains("'\($0)'") }
            throw .cannotUse(what: isNamed ? name : "\(name) \(path)", reason: error.description)
        }
    }

    private static func readPasswords(_ path: String, _ logger: Logger) throws(AccessFileError) -> PasswordFile {
        let file = try PasswordFile(FileContents.readText(path))
        file.logLockedOut(path, logger)
        return file
    }

    private static func readRules(_ path: String, _ logger: Logger) throws(AccessFileError) -> ACLFile {
        let file = try ACLFile(FileContents.readText(path))
        for warning in file.warnings { logger.warning("\(path) \(warning)") }
        return file
    }

    /// How many passwords are checked at a time. With more than two cores, one is left to connected clients.
    static func passwordThreads(cores: Int) -> Int { max(1, cores > 2 ? cores - 1 : cores) }

    /// The contents of the files that are in force, by path.
    var files: (passwords: [String: PasswordTable], rules: [String: ACLFile]) {
        self.state.withLock { ($0.passwords, $0.rules) }
    }

    /// Registers the files to be reloaded when they change.
    ///
    /// - Parameter onChange: called after a file's new content is in force, on any thread.
    func watchFiles(_ reloader: FileReloader, onChange: @escaping @Sendable () -> Void) {
        for path in self.listeners.passwordPaths {
            reloader.add("password file", files: [path]) {
                let book = PasswordTable(try Self.readPasswords(path, self.logger))
                self.state.withLock { $0.passwords[path] = book }
                onChange()
            }
        }
        for path in self.listeners.aclPaths {
            reloader.add("ACL file", files: [path]) {
                let rules = try Self.readRules(path, self.logger)
                self.state.withLock { $0.rules[path] = rules }
                onChange()
            }
        }
        self.configuration.service?.watchFiles(reloader)
        self.tokens?.watch(reloader, onChange: onChange)
    }

    /// Stops the background work and the password threads. Must be called before the event loops shut down.
    func stop() async {
        self.tokens?.stop()
        self.logins.close()
        self.serviceLogins.close()
        self.checks.close()
        // Shutting down fails only for a shared thread pool, and this pool is private.
        try? await self.pool?.shutdownGracefully()
    }

    /// Logs once for each cause that the node's settings restrict less than its data or cluster.
    func warnAboutMissingSettings() {
        guard self.directory.ignoresUsers else {
            guard self.restrictions.areMissing, !self.hasWarnedAboutRestrictions.exchange(true, ordering: .relaxed)
            else { return }
            return self.logger.warning("refusing clients: \(Self.missingRestrictions)")
        }
        guard !self.hasWarnedAboutUsers.exchange(true, ordering: .relaxed) else { return }
        self.logger.warning(
            """
            this node's data or cluster has users, but it runs without --users; it ignores their passwords and roles, \
            and refuses unauthenticated clients unless --anonymous admits them
            """
        )
    }

    // MARK: Rules

    /// The rules for one client; nil if nothing restricts it.
    ///
    /// - Parameter credential: nil if the client is not connected.
    func rules(
        clientID: String,
        userName: String?,
        grant: TopicGrant?,
        acl: AccessFile,
        credential: AuthenticatedIdentity.Credential? = nil
    ) -> TopicRules? {
        if self.isGrantedNothing(userName, grant: grant, acl: acl, credential: credential) { return TopicRules() }
        return self.indexedRules(clientID: clientID, userName: userName, grant: grant, acl: acl)
    }

    /// Whether roles apply, but neither they nor anything else decides on a user's topics.
    func isGrantedNothing(
        _ userName: String?,
        grant: TopicGrant?,
        acl: AccessFile,
        credential: AuthenticatedIdentity.Credential?
    ) -> Bool {
        guard self.directory.hasUsers, let userName, !userName.isEmpty, grant == nil,
            acl.resolved(self.configuration.aclFile) == nil, self.configuration.authorizer == nil,
            self.configuration.service == nil || credential ?? .service != .service
        else { return false }
        return self.directory.account(named: userName) == nil
    }

    private func indexedRules(clientID: String, userName: String?, grant: TopicGrant?, acl: AccessFile) -> TopicRules? {
        var rules = self.compileRules(clientID: clientID, userName: userName, grant: grant, acl: acl)
        rules?.isSparkplugAware = self.isSparkplugAware
        rules?.buildIndex()
        return rules
    }

    private func compileRules(clientID: String, userName: String?, grant: TopicGrant?, acl: AccessFile) -> TopicRules? {
        if let grant, let ordered: [OrderedRule] = grant.ordered {
            let local: TopicRules? = self.indexedRules(clientID: clientID, userName: userName, grant: nil, acl: acl)
            var rules: TopicRules = local ?? TopicRules(allowsOthers: grant.defersToService)
            rules.ordered = OrderedRules(ordered, clientID: clientID, userName: userName)
            return rules
        }
        var file: ACLFile?
        if let path: String = acl.resolved(self.configuration.aclFile) {
            file = self.state.withLock { $0.rules[path] } ?? ACLFile()
        }
        let account: DirectoryAccount? = self.directory.account(named: userName)
        // Deny everything, because a missing role might deny what the file or the grant allows.
        if let account, account.isDeleted || self.directory.lacksRole(of: account) { return TopicRules() }
        let permissions: DirectoryPermissions? = self.directory.permissions(
            of: account,
            userName: userName,
            clientID: clientID
        )
        guard file != nil || grant != nil || permissions != nil else { return nil }
        var rules: TopicRules = (file ?? ACLFile()).rules(clientID: clientID, userName: userName, grant: grant)
        guard let permissions else { return rules }
        for filter in permissions.deny { rules.denied.append(filter) }
        // As with the ACL file, a grant replaces the rules that allow.
        guard grant == nil else { return rules }
        for filter in permissions.read { rules.subscribe.append(filter) }
        for filter in permissions.write { rules.publish.append(filter) }
        return rules
    }

    /// Whether the credentials with which a client authenticated are still valid.
    func isInForce(_ identity: AuthenticatedIdentity, userName: String?, passwords: AccessFile) -> Bool {
        switch identity.credential {
        case .none: return true
        case .password(let matched):
            // Only the hashes are compared, not their source, so importing a password file disconnects nobody.
            let required: [PasswordHash] = self.requiredHashes(of: userName ?? "", in: passwords) ?? []
            return !required.isEmpty && required.allSatisfy { matched.contains($0) }
        case .token(let keyID): return self.tokens?.hasKey(keyID) ?? false
        case .service: return self.requiredHashes(of: userName ?? "", in: passwords) == nil
        }
    }
}
