import Cluster
public import Dunlin
import DunlinControl
import Gossip
import LocalBroker
import Logging
public import NIOCore
import NIOHTTP1
public import ServiceLifecycle
import Support
import Synchronization

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// An HTTP server for a node's web console, API, health checks and Prometheus metrics.
///
/// ```swift
/// let node = try await ClusterNode.start(ClusterNodeConfiguration())
/// let console = Console(node)
/// try await ServiceGroup(services: [node, console], logger: logger).run()
/// ```
public final class Console: Service {
    private struct State {
        var server: ConsoleServer?
        /// Nil without a certificate.
        var tls: ConsoleTLS?
        var node: ClusterNode?
        /// The number of `/api` requests in progress.
        var openRequests = 0
        /// Limits the rate of log lines about refused requests.
        var lines = WindowedRateLimit(limit: 10, in: .seconds(10))
        /// The number of responses by status class, such as `2xx`.
        var responses: [String: Int] = [:]
    }

    private static let requestsMax = 8

    private let configuration: ConsoleConfiguration
    private let state: Mutex<State>
    private let logins: ConsoleLogins
    private let publisher: MessagePublisher = MessagePublisher()
    private let streams: StreamLimit = StreamLimit()
    private let watch = LoopWatch()
    private let startedAt = Date()

    /// Creates a console for a node. Without a node, health checks report `starting` until you call `attach(_:)`.
    public init(_ node: ClusterNode? = nil, configuration: ConsoleConfiguration = ConsoleConfiguration()) {
        self.configuration = configuration
        var access = ConsoleAccess(anonymous: configuration.anonymous)
        for user in configuration.viewers { access.users.permissions[UserName(user)] = .view }
        for user in configuration.users { access.users.permissions[UserName(user)] = .operate }
        self.logins = ConsoleLogins(access)
        self.state = Mutex(State(node: node))
        if let node { self.logins.attach(node) }
    }

    /// The listening address, or `nil` if the console is not running.
    public var address: SocketAddress? { self.state.withLock { $0.server?.address } }

    /// Sets the node that the console serves.
    public func attach(_ node: ClusterNode) {
        // The node's access rules must be in force before a request can reach it.
        self.logins.attach(node)
        self.state.withLock { $0.node = node }
        self.warnAboutMissingUsers()
        if let address = HostPortText.of(self.address) { node.add(address: address, of: "console") }
        if let port = self.address.flatMap(Self.portForOthers) {
            // No node depends on this tag, so a failure does not matter.
            Task { try? await node.addTag("console", "\(port)") }
        }
        node.keep(RecentEvents())
        if let file = self.configuration.tokenFile {
            node.broker.watchFiles("console tokens", [file]) { [weak self] in try self?.readTokens() }
        }
        if let tls = self.state.withLock(\.tls) {
            node.broker.watchCertificates("HTTPS certificate", tls.sources) { try tls.reload() }
            node.certificateFiles.set(certificate: tls.certificate, ca: nil, of: .listener("console"))
        }
        if let file = self.configuration.passwordFile {
            node.broker.watchFiles("console passwords", [file]) { [weak self] in try self?.readPasswords() }
        }
    }

    /// The port where other hosts may find the console; nil if they cannot reach it.
    static func portForOthers(_ address: SocketAddress) -> Int? {
        address.withIPBytes { AddressScope($0) } == .loopback ? nil : address.port
    }

    /// Starts listening.
    ///
    /// - Throws: `ConsoleError` if the address or a configured file cannot be used.
    public func start() async throws {
        guard self.address == nil else { return }
        try self.check()
        let (host, port) = (self.configuration.host, self.configuration.port)
        do {
            let tls = self.state.withLock(\.tls)
            let logger = self.configuration.logger
            let stopping = ConsoleProblem(.starting, "The node is shutting down.")
            let server = try await ConsoleServer.start(
                host: host,
                port: port,
                tls: tls,
                logger: logger,
                open: { [weak self] request throws(ConsoleProblem) in
                    guard let self else { throw stopping }
                    return try await self.openWebSocket(request)
                },
                handler: { [weak self] in await self?.respond($0) ?? ConsoleResponse(stopping) }
            )
            self.state.withLock { $0.server = server }
        } catch {
            throw ConsoleError.cannotListen(host, port, ListenFailure.reason(error))
        }
    }

    /// Reads and validates all configured files, as `start` does.
    ///
    /// - Throws: the error with which `start` would fail.
    package func check() throws {
        try self.readCertificate()
        do {
            try self.readTokens()
        } catch {
            throw ConsoleError(
                "cannot load the token file \(self.configuration.tokenFile ?? ""): \(plainDescription(of: error))"
            )
        }
        do {
            try self.readPasswords()
        } catch {
            throw ConsoleError(
                "cannot load the password file \(self.configuration.passwordFile ?? ""): \(plainDescription(of: error))"
            )
        }
    }

    private func readCertificate() throws(ConsoleError) {
        do throws(TLSFileError) {
            let tls: ConsoleTLS? = try ConsoleTLS(self.configuration)
            self.state.withLock { $0.tls = tls }
        } catch {
            throw ConsoleError(error.description)
        }
    }

    /// Checks that the port is available by binding it briefly.
    ///
    /// - Parameter ports: the ports of a running node that this one will replace. They are assumed to be available.
    /// - Throws: the error with which `start` would fail.
    package func checkPort(skipping ports: Set<Int>) async throws {
        let (host, port) = (self.configuration.host, self.configuration.port)
        guard let reason = await ListenFailure.reason(host: host, port: ports.contains(port) ? 0 : port) else { return }
        throw ConsoleError.cannotListen(host, port, reason)
    }

    /// Serves requests until the service group shuts down.
    public func run() async throws {
        try await self.start()
        if let node = self.state.withLock(\.node) { self.attach(node) }
        // Cancellation also ends the wait.
        try? await gracefulShutdown()
        await self.stop()
    }

    /// Closes the port. Pending responses get up to three seconds to complete.
    public func stop() async {
        await self.state.withLock { $0.server.take() }?.stop()
        self.logins.stop()
    }

    private func readTokens() throws {
        guard let file = self.configuration.tokenFile else { return }
        let tokens = try ConsoleTokens(try TextFile.read(file, bytesMax: ConsoleTokens.fileBytesMax))
        self.logins.access.withLock { $0.tokens = tokens }
    }

    private func readPasswords() throws {
        guard let file = self.configuration.passwordFile, self.logins.access.withLock({ !$0.users.permissions.isEmpty })
        else {
            return
        }
        let passwords = try PasswordFile(FileContents.readText(file))
        self.logins.access.withLock { $0.users.passwords = passwords }
        self.warnAboutMissingUsers()
    }

    /// Warns about console users that the password file lacks. This needs an attached node, because only the node knows
    /// whether users come from the directory, where they can be added at any time.
    private func warnAboutMissingUsers() {
        let users: ConsoleUsers = self.logins.access.withLock { $0.users }
        guard users.directory != nil, !users.usesDirectory, let passwords: PasswordFile = users.passwords else {
            return
        }
        for user in users.permissions.keys.map(\.text).sorted() where passwords.hash(of: user) == nil {
            self.configuration.logger.warning(
                """
                console user is not in the password file and cannot log in; add the user with "\(ProgramName.current) \
                passwd"
                """,
                metadata: ["user": "\(user.logged)"]
            )
        }
    }

    // MARK: Logins

    /// Creates a token for a user of the control socket, who has full access anyway, and returns it with its lifetime.
    package func makeToken(issuer: String? = nil) async -> (token: String, seconds: Int) {
        await self.logins.openForCommand(issuer: issuer)
    }

    /// Creates a single-use login link to the web console, and returns it with its lifetime.
    package func makeLink() -> (address: String, seconds: Int)? {
        guard let port = self.address?.port, let host = self.address?.ipAddress else { return nil }
        let key = ConsoleSessions.makeToken()
        self.logins.access.withLock { $0.sessions.addLink(key, now: .now()) }
        let isAnywhere = ["0.0.0.0", "::"].contains(host)
        let isLocal = self.address.map { Self.portForOthers($0) == nil } ?? false
        let scheme = isAnywhere || isLocal || self.state.withLock(\.tls) == nil ? "http" : "https"
        let place = HostPortText.of(isAnywhere ? "127.0.0.1" : host, port)
        return ("\(scheme)://\(place)/#key=\(key)", Int(ConsoleSessions.linkTimeMax.nanoseconds / 1_000_000_000))
    }

    private func logIn(_ request: ConsoleRequest) async throws(ConsoleProblem) -> ConsoleResponse {
        let login = try ConsoleLogin.read(request.body)
        if let key = login.key {
            let owner: ConsoleSessions.Owner = ConsoleSessions.Owner(name: "node console")
            let principal = ConsolePrincipal(permission: .operate, name: owner.name)
            guard self.logins.access.withLock({ $0.sessions.useLink(key, now: .now()) }) else {
                throw ConsoleProblem(
                    .loginNeeded,
                    """
                    The login link has expired or was already used. Run '\(ProgramName.current) console' to get a new \
                    one.
                    """
                )
            }
            self.log("console login succeeded", principal, request)
            return Self.loginResponse(principal, token: await self.logins.open(owner))
        }
        guard let (principal, owner) = try await self.logins.check(login, from: request.source) else {
            // Only known user names are logged, because any other may be a password typed into the wrong field.
            let isKnown: Bool = self.logins.access.withLock { $0.users.permissions[UserName(login.user ?? "")] != nil }
            self.log(
                "console login failed",
                ConsolePrincipal(permission: .metrics, name: isKnown ? login.user : nil),
                request
            )
            throw ConsoleProblem(.loginNeeded, "Incorrect user name or password.")
        }
        self.log("console login succeeded", principal, request)
        return Self.loginResponse(principal, token: await self.logins.open(owner))
    }

    private func logOut(_ request: ConsoleRequest) async -> ConsoleResponse {
        var pending: [String] = []
        if let token = request.bearerToken { pending = await self.logins.close(token) }
        let fields: [String: [String]?] = ["token": nil, "pending": pending]
        return ConsoleResponse(json: fields)
    }

    private static func loginResponse(_ principal: ConsolePrincipal, token: String? = nil) -> ConsoleResponse {
        let seconds = token == nil ? nil : ConsoleSessions.secondsMax
        return ConsoleResponse(
            json: ConsoleLogin.Response(
                token: token,
                user: principal.name,
                permission: principal.permission.rawValue,
                seconds: seconds
            )
        )
    }

    private func log(_ text: String, _ principal: ConsolePrincipal, _ request: ConsoleRequest) {
        self.configuration.logger.notice(
            "\(text)",
            metadata: [
                "by": "\(principal.author?.logged ?? "anonymous")",
                "address": "\(request.source?.ipAddress ?? "?")",
            ]
        )
    }

    // MARK: Responses

    func respond(_ request: ConsoleRequest) async -> ConsoleResponse {
        var response: ConsoleResponse
        do throws(ConsoleProblem) {
            response = try await self.respond(to: request)
        } catch {
            response = ConsoleResponse(error)
            self.log(error, request)
        }
        self.state.withLock { $0.responses["\(response.status.code / 100)xx", default: 0] += 1 }
        if response.status.code >= 400, request.wantsStatusInHeader, request.path.hasPrefix(APIRoute.prefix) {
            response.headers.append((name: "Dunlin-Status", value: "\(response.status.code)"))
            response.status = .ok
        }
        return response
    }

    /// Opens an MQTT connection to the broker for the web console. The request needs the `operate` permission, which
    /// allows reading all payloads.
    private func openWebSocket(
        _ request: ConsoleRequest
    ) async throws(ConsoleProblem) -> (socket: CInt, grant: AccessGrant) {
        // The node is read before the access rules, because the rules can become stricter when a node is attached.
        let node: ClusterNode? = self.state.withLock(\.node)
        let principal: ConsolePrincipal
        do throws(ConsoleProblem) {
            try ConsoleAccess.requireOwnOrigin(request)
            principal = try await self.logins.rules(for: request).require(.operate, request)
        } catch {
            self.log(error, request)
            throw error
        }
        guard let node, let socket = await node.broker.connectWebSocket(forAdministrator: principal.isAdministrator)
        else {
            throw ConsoleProblem(.starting, "Try again in a moment.")
        }
        return (socket, self.grant(.operate, request))
    }

    private func grant(_ permission: ConsolePermission, _ request: ConsoleRequest) -> AccessGrant {
        AccessGrant(isValid: { [weak self] in
            guard let self else { return false }
            let access: ConsoleAccess = self.logins.access.withLock { $0 }
            // The client learns the reason when it reconnects.
            return (try? access.require(permission, request)) != nil
        })
    }

    private func log(_ problem: ConsoleProblem, _ request: ConsoleRequest) {
        guard [.loginNeeded, .notAllowed, .wrongHost].contains(problem.kind),
            let suppressed = self.state.withLock({ $0.lines.takeLine(.now()) })
        else { return }
        self.configuration.logger.notice(
            "HTTP request refused: \(problem.kind.rawValue)",
            metadata: [
                "address": "\(request.source?.ipAddress ?? "?")", "path": "\(request.path.logged)",
                "unsaid": "\(suppressed)",
            ]
        )
    }

    private func respond(to request: ConsoleRequest) async throws(ConsoleProblem) -> ConsoleResponse {
        let method = APIRoute.Method(request.method)
        let node = self.state.withLock(\.node)
        if let probe = HealthProbe(rawValue: request.path) {
            guard method == .get else { throw Self.wrongMethod([.get]) }
            let isLocal = request.source?.ipAddress?.hasSuffix("127.0.0.1") == true
            if probe == .ready, request.has("strict"), isLocal { node?.onReadinessCheck() }
            return HealthProbe.response(await self.obstacles(probe, isStrict: request.has("strict"), node))
        }
        if let response = self.redirection(request) { return response }
        let access: ConsoleAccess = await self.logins.rules(for: request)
        if request.path == "/metrics" {
            guard method == .get else { throw Self.wrongMethod([.get]) }
            try access.require(.metrics, request)
            guard let node, let metrics = await self.metrics(of: node) else {
                throw ConsoleProblem(.starting, "Try again in a moment.")
            }
            return ConsoleResponse(type: "text/plain; version=0.0.4; charset=utf-8", metrics.text)
        }
        if let file = ConsoleAsset.all[request.path] {
            guard method == .get else { throw Self.wrongMethod([.get]) }
            return file.response(to: request)
        }
        guard let route = APIRoute(path: request.path) else {
            throw ConsoleProblem(
                .notFound,
                """
                Valid paths are / (web console), /metrics, /startupz, /livez, /readyz and those listed in \
                \(APIRoute.prefix)openapi.json.
                """
            )
        }
        guard let method, let permission = route.permission(method) else { throw Self.wrongMethod(route.methods) }
        if method != .get { try ConsoleAccess.requireOwnOrigin(request) }
        if route == .session, method == .post { return try await self.logIn(request) }
        let principal = try access.require(permission, request, or: route.scope(method))
        let parameters = try RouteParameters(request, of: route, method)
        // By setting a console user's password, a token with a narrower scope could gain that user's permission.
        if route == .user, principal.permission < .operate,
            access.users.permissions[UserName(parameters["name"] ?? "")] != nil
        {
            throw ConsoleProblem(.notAllowed, "Changing a user of the web console requires the 'operate' permission.")
        }
        if route == .session { return method == .get ? Self.loginResponse(principal) : await self.logOut(request) }
        guard let node else { throw ConsoleProblem(.starting, "Try again in a moment.") }
        if route == .message, method == .post {
            return try await self.publisher.respond(to: request, by: principal, node) {
                self.log($0, principal, request)
            }
        }
        return try await self.withRequestLimit { () throws(ConsoleProblem) in
            let api = ConsoleAPI(node)
            guard method != .get else {
                let response: ConsoleResponse = try await api.respond(route, parameters, request)
                return try self.admitStream(response, self.grant(permission, request))
            }
            let response = try await api.perform(route, parameters, request, by: principal)
            self.log("\(request.method) \(route.rawValue) \(parameters.logged)", principal, request)
            return response
        }
    }

    /// Redirects clients on other hosts to HTTPS, to protect their tokens from eavesdropping.
    private func redirection(_ request: ConsoleRequest) -> ConsoleResponse? {
        // A proxy that terminates TLS would forward the redirected request over HTTP again, in a loop.
        if let forwarding = request.forwarding, !forwarding.isPlaintext { return nil }
        guard !request.isSecure, self.state.withLock(\.tls) != nil,
            request.source?.withIPBytes({ AddressScope($0) }) != .loopback,
            let host = request.headers.first(name: "Host")
        else { return nil }
        var response = ConsoleResponse(status: .permanentRedirect, "Use https.\n")
        response.headers = [("Location", "https://\(host)\(request.uri)")]
        return response
    }

    private static func wrongMethod(_ methods: [APIRoute.Method]) -> ConsoleProblem {
        let names = methods.map { $0 == .get ? "GET, HEAD" : $0.rawValue.uppercased() }.joined(separator: ", ")
        var problem = ConsoleProblem(.wrongMethod, "Use \(names).")
        problem.allow = names
        return problem
    }

    /// Limits the number of concurrent requests, because each may scan all clients.
    private func withRequestLimit(
        _ body: () async throws(ConsoleProblem) -> ConsoleResponse
    ) async throws(ConsoleProblem) -> ConsoleResponse {
        let isFree = self.state.withLock { state in
            state.openRequests += 1
            return state.openRequests <= Self.requestsMax
        }
        defer { self.state.withLock { $0.openRequests -= 1 } }
        guard isFree else { throw ConsoleProblem(.tooMany, "Try again in a second.") }
        return try await body()
    }

    /// Counts an event stream against the limit and ties it to its authorization. Other responses are returned unchanged.
    private func admitStream(
        _ response: ConsoleResponse,
        _ grant: AccessGrant
    ) throws(ConsoleProblem) -> ConsoleResponse {
        guard let stream = response.stream else { return response }
        let slot: StreamLimit.Slot = try self.streams.reserve()
        var response = response
        response.grant = grant
        response.stream = { write in
            await stream(write)
            withExtendedLifetime(slot) {}
        }
        return response
    }

    private func obstacles(_ probe: HealthProbe, isStrict: Bool, _ node: ClusterNode?) async -> [String] {
        switch probe {
        case .live: return node.map { self.watch.isAnyStuck($0.broker.eventLoops) } == true ? ["stuck"] : []
        case .startup: return node?.isServing == true ? [] : ["starting"]
        case .ready:
            guard let node, node.isServing else { return ["starting"] }
            var obstacles = node.broker.acceptsClients && !node.isLeaving ? [] : ["draining"]
            if let shortage = node.broker.shortage { obstacles.append(shortage.rawValue) }
            guard isStrict else {
                if await node.isRejected() { obstacles.append(Readiness.Finding.rejected.rawValue) }
                return obstacles
            }
            // Collecting the status fails only if the broker has stopped.
            guard let status = try? await node.statusCollector.respond() else { return ["draining"] }
            let findings: [String] = Readiness.findings(status).filter { $0 != .takesNoClients }.map(\.rawValue)
            return obstacles + findings.filter { !obstacles.contains($0) }
        }
    }

    /// Nil if the node has stopped.
    private func metrics(of node: ClusterNode) async -> NodeMetrics? {
        guard let delay = await self.watch.delay(of: node.broker.eventLoops),
            let status = try? await node.statusCollector.respond()
        else { return nil }
        // The other metrics matter most when a peer fails in the middle of this list.
        let stations: (items: [Station], alert: Alert?)? = try? await node.stations()
        return NodeMetrics(
            status: status,
            links: await node.cluster?.status().totals,
            gossip: await node.gossip?.statistics(),
            process: ProcessMetrics.read(startedAt: self.startedAt, residentBytes: status.broker.residentBytes),
            isReady: await self.obstacles(.ready, isStrict: false, node).isEmpty,
            loopDelaySeconds: Double(delay.nanoseconds) / 1_000_000_000,
            certificateExpiry: node.broker.certificateExpirySeconds,
            responses: self.state.withLock(\.responses),
            alerts: await node.localAlerts(status) + [stations?.alert].compactMap(\.self),
            groups: GroupMetrics(items: await GroupsRequest().respond(by: node.broker).groups),
            stations: StationMetrics(items: stations?.items ?? [])
        )
    }
}

/// An error that prevents a console from starting.
public struct ConsoleError: Error, CustomStringConvertible, Sendable {
    /// A description of the problem and its remedy.
    public let description: String

    init(_ description: String) {
        self.description = description
    }

    fileprivate static func cannotListen(_ host: String, _ port: Int, _ reason: String) -> ConsoleError {
        ConsoleError("cannot listen on \(host) port \(port): \(reason)")
    }
}
