import LocalBroker
import NIOCore
import NIOHTTP1
import Support

/// Authorizes a request by its token, its login or its source address.
struct ConsoleAccess: Sendable {
    let anonymous: ConsoleConfiguration.Anonymous
    var tokens = ConsoleTokens()
    var sessions = ConsoleSessions()
    var users: ConsoleUsers = ConsoleUsers()

    /// - Throws: `ConsoleProblem` if the request lacks the permission.
    @discardableResult
    func require(
        _ permission: ConsolePermission,
        _ request: ConsoleRequest,
        or scope: ConsoleScope? = nil,
        now: NIODeadline = .now()
    ) throws(ConsoleProblem) -> ConsolePrincipal {
        guard request.headers.contains(name: "Authorization") else { return try self.anonymousPrincipal(request) }
        guard let token = request.bearerToken, let principal = self.principal(token, now) else {
            throw ConsoleProblem(
                .loginNeeded,
                "The token is unknown or has expired. Log in again, or check console-token-file."
            )
        }
        guard principal.permission >= permission || scope.map(principal.scopes.contains) == true else {
            let held: [String] = [principal.permission.rawValue] + principal.scopes.map(\.rawValue).sorted()
            throw ConsoleProblem(
                .notAllowed,
                "This request requires the '\(permission.rawValue)' permission; you have '\(held.joined(separator: "', '"))'."
            )
        }
        return principal
    }

    private func principal(_ token: Substring, _ now: NIODeadline) -> ConsolePrincipal? {
        if let principal: ConsolePrincipal = self.tokens[token] { return principal }
        guard let owner: ConsoleSessions.Owner = self.sessions[token, now: now] else { return nil }
        guard let credential: SecretHash = owner.credential else {
            return ConsolePrincipal(permission: .operate, name: owner.name, label: owner.issuer, isAdministrator: true)
        }
        // This node's own settings determine the permission, whichever node checked the password. A new password ends
        // the login.
        guard let account = self.users.account(of: owner.name), account.credential == credential else { return nil }
        return ConsolePrincipal(permission: account.permission, name: owner.name)
    }

    /// Whether the token is unknown here and could have been issued by another node.
    func mayBeRemoteLogin(_ token: Substring) -> Bool {
        token.utf8.count == ConsoleSessions.tokenLength && self.tokens[token] == nil
            && !self.sessions.remembers(token)
    }

    func isRevoked(_ owner: ConsoleSessions.Owner?) -> Bool {
        guard let owner, owner.credential != nil else { return false }
        return self.users.isRevoked(owner.name)
    }

    /// Ends the logins of revoked users, so that enabling a user or lifting a ban does not restore them.
    mutating func endRevokedLogins() {
        let rules: ConsoleAccess = self
        self.sessions.closeAll { rules.isRevoked($0) }
    }

    private func anonymousPrincipal(_ request: ConsoleRequest) throws(ConsoleProblem) -> ConsolePrincipal {
        guard self.isTrusted(request.source), request.forwarding == nil else {
            throw ConsoleProblem(
                .loginNeeded,
                """
                Log in with the link that '\(ProgramName.current) console' prints, or send a bearer token from \
                '\(ProgramName.current) token' or console-token-file. See also console-anonymous.
                """
            )
        }
        // Prevents DNS rebinding: a website can point its own name at this host, but not an IP address or a local name.
        guard Self.isOwnName(request.headers.first(name: "Host")) else {
            throw ConsoleProblem(
                .wrongHost,
                "Send a token, or use the node's IP address or a local name such as localhost."
            )
        }
        return ConsolePrincipal(permission: .operate)
    }

    private func isTrusted(_ source: SocketAddress?) -> Bool {
        guard let source else { return false }
        return switch self.anonymous {
        case .loopback: source.withIPBytes { AddressScope($0) } == .loopback
        case .private: AddressRule.isPrivate(source)
        case .nobody: false
        }
    }

    private static func isOwnName(_ host: String?) -> Bool {
        guard let host, let parts = HostPort(argument: host.lowercased()) else { return false }
        return LocalName.matches(parts.host) || (try? SocketAddress(ipAddress: parts.host, port: 0)) != nil
    }

    /// Refuses cross-origin requests, which browsers identify with the `Origin` header.
    ///
    /// - Throws: `ConsoleProblem` if the request comes from a page of another origin.
    static func requireOwnOrigin(_ request: ConsoleRequest) throws(ConsoleProblem) {
        guard let origin = request.headers.first(name: "Origin") else { return }
        guard Self.isOwnOrigin(origin.lowercased(), request) else {
            throw ConsoleProblem(
                .notAllowed,
                "Cross-origin requests are not allowed. A proxy must forward the Host header or set X-Forwarded-Host."
            )
        }
    }

    private static func isOwnOrigin(_ origin: String, _ request: ConsoleRequest) -> Bool {
        let defaultPorts: [String: Int] = ["http://": 80, "https://": 443]
        guard let scheme = defaultPorts.first(where: { origin.hasPrefix($0.key) }),
            let page = HostPort(argument: String(origin.dropFirst(scheme.key.count)))
        else { return false }
        let forwarding: Forwarding? = request.forwarding
        // Browsers omit only a default port from `Host`. Any other missing port was removed by a proxy, as nginx's
        // `Host $host` does.
        let mayLackPort: Bool = forwarding != nil || !defaultPorts.values.contains(request.localPort ?? 0)
        let site: String = request.headers.first(name: "Sec-Fetch-Site") ?? "same-origin"
        // A forged forwarding header gains nothing, because it rules out anonymous access.
        let hosts: [String?] = [request.headers.first(name: "Host")?.lowercased(), forwarding?.host]
        for case let text? in hosts {
            guard let own = HostPort(argument: text), own.host == page.host else { continue }
            if (own.port ?? scheme.value) == (page.port ?? scheme.value) { return true }
            if own.port == nil, mayLackPort, site == "same-origin" { return true }
        }
        return false
    }
}
