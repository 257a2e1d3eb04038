import ArgumentParser
import DunlinAdminCommands
import DunlinClientCommands
import DunlinHTTPAccess

/// The HTTP service that authenticates and authorizes clients.
struct AuthServiceOptions: ParsableArguments {
    @Option(help: ArgumentHelp("HTTP service that checks the logins of users not known locally.", valueName: "url"))
    var authUrl: SecretURL?

    @Option(
        help: ArgumentHelp("HTTP service that checks the topics of clients admitted by --auth-url.", valueName: "url")
    )
    var authAclUrl: SecretURL?

    @Option(
        help: ArgumentHelp(
            "HTTP service that exempts users from --auth-acl-url. Only for the go-auth formats.",
            valueName: "url"
        )
    )
    var authSuperuserUrl: SecretURL?

    @Option(help: ArgumentHelp("Request and response format of the HTTP service.", valueName: "format"))
    var authFormat: HTTPAuthFormat = .emqx

    @Option(help: ArgumentHelp("Headers to send to the HTTP service, one 'Name: value' per line.", valueName: "file"))
    var authHeaderFile: FilePath?

    @Option(
        help: ArgumentHelp(
            "CA certificates for verifying the HTTP service and --jwt-key-url (PEM). (default: the system's CAs)",
            valueName: "file"
        )
    )
    var authTlsCa: FilePath?

    @Option(
        help: ArgumentHelp(
            "Timeout for requests to the HTTP service and --jwt-key-url. (default: 5)",
            valueName: "seconds"
        ),
        transform: Number.seconds(1...9)
    )
    var authTimeout: Int = 5

    @Option(
        help: ArgumentHelp(
            "How long to cache the HTTP service's publish decisions; 0 disables the cache. (default: 60)",
            valueName: "seconds"
        ),
        transform: Number.seconds(0...86_400)
    )
    var authCache: Int = 60

    @Option(
        help: ArgumentHelp(
            "How long an approved user name and password hold for any client ID. Only for the go-auth formats. (default: 0)",
            valueName: "seconds"
        ),
        transform: Number.seconds(0...86_400)
    )
    var authLoginCache: Int = 0

    /// Nil without `--auth-url`.
    var configuration: HTTPAuthConfiguration? {
        guard let url: SecretURL = self.authUrl else { return nil }
        var configuration: HTTPAuthConfiguration = HTTPAuthConfiguration(url: url.text)
        configuration.aclURL = self.authAclUrl?.text
        configuration.superuserURL = self.authSuperuserUrl?.text
        configuration.format = self.authFormat
        configuration.headerFile = self.authHeaderFile?.path
        configuration.trustFile = self.authTlsCa?.path
        configuration.timeoutSeconds = self.authTimeout
        configuration.cacheSeconds = self.authCache
        configuration.loginCacheSeconds = self.authLoginCache
        return configuration
    }

    /// Invalid URLs, and settings that contradict each other.
    ///
    /// - Parameter given: the settings that have a value from any source.
    func conflicts(given: Set<String>, hasKeyURL: Bool) -> [String] {
        guard let configuration: HTTPAuthConfiguration = self.configuration else {
            let own: [String] = [
                "auth-acl-url", "auth-superuser-url", "auth-format", "auth-header-file", "auth-cache",
                "auth-login-cache",
            ]
            let shared: [String] = hasKeyURL ? [] : ["auth-tls-ca", "auth-timeout"]
            var conflicts: [String] = []
            for key in own where given.contains(key) { conflicts.append("\(key) needs auth-url") }
            for key in shared where given.contains(key) { conflicts.append("\(key) needs auth-url or jwt-key-url") }
            return conflicts
        }
        do {
            try configuration.validate()
            return []
        } catch {
            return ["\(error)"]
        }
    }
}

extension HTTPAuthFormat: SettingValue {}
