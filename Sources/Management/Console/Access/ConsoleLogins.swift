import Dunlin
import DunlinControl
import LocalBroker
import NIOCore
import Support
import Synchronization

/// Holds a console's access rules, and replicates its logins to the other nodes of an authenticated cluster.
///
/// Nodes exchange logins after each login and logout, when they see an unknown token, and every five seconds as long as
/// they hold any. A node without logins sends nothing.
final class ConsoleLogins: Sendable {
    private struct State {
        /// Nil unless the node has authenticated links.
        var node: ClusterNode?
        var maintenance: AlignedTimer?
        var secondsRunning: Int = 0
        /// The exchange that has not begun yet, which further callers can join.
        var waiting: Task<Set<String>, Never>?
        var latest: Task<Set<String>, Never>?
        var throttle = LoginThrottle()
        /// For each issuer, the token that further `node token` calls share once the number of command logins reaches
        /// its limit.
        var sharedTokens: [String?: (token: String, since: NIODeadline)] = [:]
    }

    private static let exchangeSeconds: Int = 5
    /// Limits the cluster traffic that requests with made-up tokens can cause.
    private static let exchangeDelay: Duration = .milliseconds(50)

    let access: Mutex<ConsoleAccess>
    private let state: Mutex<State> = Mutex(State())

    init(_ access: ConsoleAccess) {
        self.access = Mutex(access)
    }

    func attach(_ node: ClusterNode) {
        self.access.withLock { access in
            access.users.directory = node.broker.directory
            access.users.usesDirectory = node.usesDirectory
        }
        self.state.withLock { state in
            state.node = node.hasAuthenticatedLinks ? node : nil
            // No event reports that a login has expired or was revoked.
            state.maintenance = AlignedTimer(on: node.broker.linkLoop, every: .seconds(1)) { [weak self] in
                self?.maintain()
            }
        }
        node.setConsoleHandlers { [weak self] (router: inout ControlRouter) in
            router.add(LoginsRequest.self) { [weak self] (request: LoginsRequest) in
                guard let self else { throw ControlFailure("the web console has stopped") }
                return self.access.withLock { $0.sessions.respond(request, now: .now()) }
            }
        }
    }

    func stop() {
        self.state.withLock { $0.maintenance.take() }?.cancel()
    }

    /// Returns the rules to check a request against. Consults the other nodes first if its token is unknown here.
    func rules(for request: ConsoleRequest) async -> ConsoleAccess {
        guard let token: Substring = request.bearerToken else { return self.access.withLock { $0 } }
        if self.access.withLock({ $0.mayBeRemoteLogin(token) }) { _ = await self.exchange()?.value }
        return self.access.withLock { access in
            if access.isRevoked(access.sessions[token, now: .now()]) { access.sessions.close(token) }
            return access
        }
    }

    /// Starts a login, and returns its token once the reachable nodes know it.
    func open(_ owner: ConsoleSessions.Owner) async -> String {
        let token: String = ConsoleSessions.makeToken()
        self.access.withLock { $0.sessions.open(token, owner, now: .now()) }
        _ = await self.exchange()?.value
        return token
    }

    /// Returns a token for `node token`, which a script may run for every request. Once there are
    /// `ConsoleSessions.countMax` such logins, calls by the same issuer share one token for ten minutes.
    func openForCommand(issuer: String?) async -> (token: String, seconds: Int) {
        let now: NIODeadline = .now()
        let sessions: ConsoleSessions = self.access.withLock { $0.sessions }
        let isCrowded: Bool = sessions.commandCount >= ConsoleSessions.countMax
        if isCrowded, let (token, since) = self.state.withLock({ $0.sharedTokens[issuer] }), now - since < .minutes(10),
            sessions[token, now: now] != nil
        {
            return (token, Int((since + ConsoleSessions.timeMax - now).nanoseconds / 1_000_000_000))
        }
        let token: String = await self.open(
            ConsoleSessions.Owner(name: ConsoleSessions.Owner.commandName, issuer: issuer)
        )
        if isCrowded { self.state.withLock { $0.sharedTokens[issuer] = (token, now) } }
        return (token, ConsoleSessions.secondsMax)
    }

    /// Checks a password unless its sender has failed too often. Returns nil if the password is wrong.
    func check(
        _ login: ConsoleLogin,
        from address: SocketAddress?
    ) async throws(ConsoleProblem) -> (principal: ConsolePrincipal, owner: ConsoleSessions.Owner)? {
        let user: String = login.user ?? ""
        var refusal = ConsoleProblem(
            .tooMany,
            "Too many failed logins. Try again in a minute, or run '\(ProgramName.current) console'."
        )
        refusal.retrySeconds = LoginThrottle.seconds
        guard self.state.withLock({ $0.throttle.allows(user, from: address, now: .now()) }) else { throw refusal }
        let result = await login.check(self.access.withLock { $0 })
        // The throttle is checked again, because concurrent guesses have all passed the first check.
        let isAllowed: Bool = self.state.withLock { (state: inout State) -> Bool in
            guard state.throttle.allows(user, from: address, now: .now()) else { return false }
            if result == nil { state.throttle.onFailure(user, from: address, now: .now()) }
            return true
        }
        guard isAllowed else { throw refusal }
        return result
    }

    /// Ends a login, and returns the members that have not confirmed this yet.
    func close(_ token: Substring) async -> [String] {
        guard self.access.withLock({ $0.sessions.close(token) }),
            let node: ClusterNode = self.state.withLock({ $0.node })
        else { return [] }
        let confirmed: Set<String> = await self.exchange()?.value ?? []
        return await node.otherMemberNames().subtracting(confirmed).sorted()
    }

    private func maintain() {
        let isExchangeDue = self.state.withLock { state in
            state.secondsRunning += 1
            return state.secondsRunning.isMultiple(of: Self.exchangeSeconds)
        }
        let hasLogins: Bool = self.access.withLock { access in
            access.endRevokedLogins()
            access.sessions.trim(now: .now())
            return !access.sessions.isEmpty
        }
        if hasLogins, isExchangeDue { _ = self.exchange() }
    }

    /// Schedules an exchange that begins after this call. Only one runs at a time.
    private func exchange() -> Task<Set<String>, Never>? {
        self.state.withLock { (state: inout State) -> Task<Set<String>, Never>? in
            guard let node: ClusterNode = state.node else { return nil }
            if let waiting = state.waiting { return waiting }
            let task: Task<Set<String>, Never> = Task { [previous = state.latest] in
                _ = await previous?.value
                // Requests that arrive during the delay share this exchange. Nothing cancels this task.
                try? await Task.sleep(for: Self.exchangeDelay)
                self.state.withLock { $0.waiting = nil }
                return await self.exchange(with: ClusterRequests(node))
            }
            state.waiting = task
            state.latest = task
            return task
        }
    }

    /// Returns the peers that are up to date, or that take no part because they are too old or have no console.
    private func exchange(with requests: ClusterRequests) async -> Set<String> {
        let digest: SecretHash = self.access.withLock { $0.sessions.digest(now: .now()) }
        let (responses, missing) = await requests.sendToOthers(LoginsRequest(digest: digest))
        let sessions: ConsoleSessions = self.access.withLock { access in
            access.sessions.merge(responses.flatMap { $0.body.logins ?? [] }, now: .now())
            return access.sessions
        }
        let uninvolved: [String] = missing.filter { $0.reason == .old || $0.reason == .failed }.map(\.name)
        return await withTaskGroup(of: String?.self) { group in
            for (name, response) in responses {
                let news: [LoginsRequest.Login] = response.logins.map { sessions.logins(beyond: $0, now: .now()) } ?? []
                group.addTask { await Self.send(news, to: name, requests) ? name : nil }
            }
            var confirmed: Set<String> = Set(uninvolved)
            for await case let name? in group { confirmed.insert(name) }
            return confirmed
        }
    }

    private static func send(
        _ logins: [LoginsRequest.Login],
        to name: String,
        _ requests: ClusterRequests
    ) async -> Bool {
        for start in stride(from: 0, to: logins.count, by: LoginsRequest.loginsMax) {
            let request: LoginsRequest = LoginsRequest(
                logins: Array(logins[start...].prefix(LoginsRequest.loginsMax))
            )
            // If the request fails, the next exchange sends the logins again.
            guard (try? await requests.send(request, of: name)) != nil else { return false }
        }
        return true
    }
}
