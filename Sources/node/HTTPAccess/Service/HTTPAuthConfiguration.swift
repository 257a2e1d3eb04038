/// The settings of an HTTP authentication service.
package struct HTTPAuthConfiguration: Sendable {
    package var url: String
    package var aclURL: String?
    package var superuserURL: String?
    package var format: HTTPAuthFormat = .emqx
    /// A file of `Name: value` lines that are added to every request.
    package var headerFile: String?
    /// The trusted certificate authorities; nil for the system's.
    package var trustFile: String?
    /// The request timeout, which must be below the broker's limit of ten seconds for a decision.
    package var timeoutSeconds: Int = 5
    package var cacheSeconds: Int = 60
    package var loginCacheSeconds: Int = 0

    package init(url: String) {
        self.url = url
    }

    /// Checks everything that needs no I/O.
    package func validate() throws(HTTPAccessError) {
        try Self.validate(self.url, flag: "--auth-url")
        try Self.validate(self.aclURL, flag: "--auth-acl-url")
        try Self.validate(self.superuserURL, flag: "--auth-superuser-url")
        if self.aclURL != nil, self.format == .rabbitMQ {
            throw HTTPAccessError("--auth-acl-url cannot be used with --auth-format rabbitmq")
        }
        if self.superuserURL != nil, !self.format.isGoAuth {
            throw HTTPAccessError("--auth-superuser-url requires --auth-format go-auth, go-auth-json or go-auth-text")
        }
        if self.loginCacheSeconds > 0, !self.format.isGoAuth {
            throw HTTPAccessError("--auth-login-cache requires --auth-format go-auth, go-auth-json or go-auth-text")
        }
        guard (1...9).contains(self.timeoutSeconds) else { throw HTTPAccessError("--auth-timeout must be from 1 to 9") }
        guard self.cacheSeconds >= 0 else { throw HTTPAccessError("--auth-cache must not be negative") }
    }

    private static func validate(_ text: String?, flag: String) throws(HTTPAccessError) {
        guard let text else { return }
        let policy: PlainHTTPPolicy = .privateAddresses
        do throws(HTTPAccessError) {
            guard try HTTPURL(text).mayBeReached(under: policy) else { throw policy.refusal }
        } catch {
            throw HTTPAccessError("\(flag): \(error)")
        }
    }
}
