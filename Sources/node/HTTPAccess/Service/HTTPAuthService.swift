package import LocalBroker
package import Logging

/// Authenticates clients, and optionally authorizes their topics, by asking an HTTP service.
package final class HTTPAuthService: AuthenticationService, TopicService {
    package let cacheSeconds: Int

    private let format: HTTPAuthFormat
    private let headerFile: HeaderFile?
    private let logins: ServiceEndpoint
    private let superusers: ServiceEndpoint?
    private let topics: ServiceEndpoint?

    /// Reads the header file and the trusted certificates. Connections are opened on demand and closed when idle.
    package convenience init(_ configuration: HTTPAuthConfiguration, logger: Logger) throws(HTTPAccessError) {
        try self.init(configuration, logger: logger) { (url: HTTPURL) throws(HTTPAccessError) -> any HTTPRequesting in
            try HTTPRequester(url: url, trustFile: configuration.trustFile, policy: .privateAddresses)
        }
    }

    init(
        _ configuration: HTTPAuthConfiguration,
        logger: Logger,
        makeRequester: (HTTPURL) throws(HTTPAccessError) -> any HTTPRequesting
    ) throws(HTTPAccessError) {
        try configuration.validate()
        let headerFile: HeaderFile? = try Self.readHeaders(configuration.headerFile)
        func endpoint(_ purpose: ServiceEndpoint.Purpose, _ text: String) throws(HTTPAccessError) -> ServiceEndpoint {
            let url: HTTPURL = try HTTPURL(text)
            return ServiceEndpoint(
                purpose,
                url: url,
                requester: try makeRequester(url),
                configuration: configuration,
                headerFile: headerFile,
                logger: logger
            )
        }
        self.cacheSeconds = configuration.cacheSeconds
        self.format = configuration.format
        self.headerFile = headerFile
        self.logins = try endpoint(.logins, configuration.url)
        self.superusers = try configuration.superuserURL.map { url throws(HTTPAccessError) in
            try endpoint(.superusers, url)
        }
        self.topics = try configuration.aclURL.map { url throws(HTTPAccessError) in try endpoint(.topics, url) }
    }

    private static func readHeaders(_ path: String?) throws(HTTPAccessError) -> HeaderFile? {
        guard let path else { return nil }
        do throws(AccessFileError) {
            return try HeaderFile(path: path)
        } catch {
            throw HTTPAccessError("cannot use --auth-header-file \(path): \(error)")
        }
    }

    package var outages: [String: String] {
        var reasons: [String: String] = [:]
        for case let endpoint? in [self.logins, self.superusers, self.topics] {
            reasons[endpoint.purpose.rawValue] = endpoint.outage
        }
        return reasons
    }

    package func watchFiles(_ reloader: FileReloader) {
        guard let file: HeaderFile = self.headerFile else { return }
        reloader.add("authentication header file", files: [file.path]) { try file.reload() }
    }

    package func logIn(_ request: AuthenticationRequest) async -> ServiceLogin {
        guard let body: String = self.format.loginBody(request) else {
            return .denied("its password is not UTF-8 and cannot be sent to the authentication service")
        }
        switch await self.logins.decide(body, cacheKey: self.logins.cache?.key(request)) {
        case .allowed(let members): return await self.admit(request, members)
        case .denied(let status): return .denied("rejected by the authentication service (status \(status))")
        case .unavailable(let reason): return .unavailable(reason)
        }
    }

    private func admit(_ request: AuthenticationRequest, _ members: [String: JWTClaimValue]) async -> ServiceLogin {
        var client: AcceptedClient = AcceptedClient(userName: request.userName == "" ? nil : request.userName)
        if let expiry: JWTClaimValue = members["expire_at"], expiry != .null {
            guard let seconds: UInt64 = expiry.seconds else { return .unavailable("'expire_at' is not a timestamp") }
            // A value this large is taken as milliseconds. As seconds, it would lie after the year 5000, and the client
            // would never be disconnected.
            client.expiresAt = seconds >= 100_000_000_000 ? seconds / 1_000 : seconds
        }
        if let acl: JWTClaimValue = members["acl"], acl != .null {
            do throws(AccessFileError) {
                client.grant = try EMQXRules(names: [request.userName ?? "", request.clientID]).grant(acl)
            } catch {
                return .denied("the authentication service's 'acl' \(error.reason)")
            }
        }
        let isSuperuser: Bool = members["is_superuser"]?.flag == true
        if client.grant?.ordered != nil {
            if isSuperuser { client.grant = nil } else { client.grant?.defersToService = self.topics != nil }
        }
        if self.topics == nil || isSuperuser { return .accepted(client, topics: nil) }
        switch await self.superusers?.decide(HTTPAuthFormat.superuserBody(userName: request.userName)) {
        case .allowed?: return .accepted(client, topics: nil)
        case .denied?, nil: return .accepted(client, topics: self)
        // The login fails, because a superuser that was admitted as an ordinary user would have its messages denied.
        case .unavailable(let reason)?: return .unavailable(reason)
        }
    }

    package func authorize(_ request: TopicRequest) async -> TopicDecision {
        for body in self.format.topicBodies(request) {
            switch await self.topics?.decide(body) {
            case .allowed?: continue
            case .denied?, nil: return .denied
            case .unavailable?: return .unavailable
            }
        }
        return .allowed
    }
}
