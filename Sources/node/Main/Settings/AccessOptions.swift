import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import DunlinHTTPAccess

/// The authentication and authorization settings.
struct AccessOptions: OptionsWithTraits {
    static let traits: SettingTraits = SettingTraits(
        CodingKeys.self,
        sameOnAllNodes: [.checkRetainSource, .scram, .jwtUserClaim, .jwtAudience, .jwtIssuer, .anonymous, .allowPublic]
    )

    @Flag(inversion: .prefixedNo, help: "Enable the cluster's users and roles; see the user and role commands.")
    var users: Bool = false

    @Option(
        help: ArgumentHelp(
            "Authenticate clients against this password file; see the passwd command.",
            valueName: "file"
        )
    )
    var passwordFile: FilePath?

    @Option(help: ArgumentHelp("Access control list (ACL) for topics.", valueName: "file"))
    var aclFile: FilePath?

    @Flag(
        inversion: .prefixedNo,
        help: "Deliver a retained message only if the ACL still lets its publisher write to the topic."
    )
    var checkRetainSource = false

    @Flag(inversion: .prefixedNo, help: "Allow SCRAM-SHA-256 authentication for --users and --password-file.")
    var scram = AccessConfiguration().allowsSCRAM

    @Option(help: ArgumentHelp("HMAC secret for verifying JSON Web Tokens (JWTs).", valueName: "file"))
    var jwtSecretFile: FilePath?

    @Option(
        help: ArgumentHelp(
            "Public keys for verifying JWTs (PEM or JWKS). Repeatable.",
            valueName: "file"
        )
    )
    var jwtKeyFile: [FilePath] = []

    @Option(help: ArgumentHelp("Fetch public keys for verifying JWTs from this JWKS URL.", valueName: "url"))
    var jwtKeyUrl: SecretURL?

    @Option(
        help: ArgumentHelp("Interval between requests to --jwt-key-url. (default: 300)", valueName: "seconds"),
        transform: Number.seconds(1...86_400)
    )
    var jwtKeyRefresh: Int = 300

    @Option(help: ArgumentHelp("JWT claim that contains the user name.", valueName: "name"))
    var jwtUserClaim = JWTConfiguration().userClaim

    @Option(
        help: ArgumentHelp(
            "Required JWT audience (aud claim). Without it, tokens with an audience are refused.",
            valueName: "text"
        )
    )
    var jwtAudience: String?

    @Option(help: ArgumentHelp("Required JWT issuer (iss claim).", valueName: "text"))
    var jwtIssuer: String?

    @OptionGroup var service: AuthServiceOptions

    @Option(
        help: ArgumentHelp(
            "Clients allowed to connect without credentials; private means those at private addresses. (default: nobody if authentication is configured, otherwise private)",
            valueName: "who"
        )
    )
    var anonymous: AnonymousClients?

    @Flag(
        inversion: .prefixedNo,
        help: "Accept MQTT clients from public addresses even if no authentication is configured."
    )
    var allowPublic = false

    /// Omits the HTTP clients, which read files when they are created; `NodeProcess` adds them.
    func apply(to configuration: inout BrokerConfiguration) {
        configuration.allowsPublicAddresses = self.allowPublic
        configuration.access.usesDirectory = self.users
        configuration.access.passwordFile = self.passwordFile?.path
        configuration.access.aclFile = self.aclFile?.path
        configuration.access.checksRetainedSource = self.checkRetainSource
        configuration.access.allowsSCRAM = self.scram
        guard self.hasTokens else { return }
        var tokens = JWTConfiguration()
        tokens.secretFile = self.jwtSecretFile?.path
        tokens.keyFiles = self.jwtKeyFile.map(\.path)
        tokens.keyRefreshSeconds = self.jwtKeyRefresh
        tokens.userClaim = self.jwtUserClaim
        tokens.audience = self.jwtAudience
        tokens.issuer = self.jwtIssuer
        configuration.access.jwt = tokens
    }

    /// Settings that contradict each other.
    ///
    /// - Parameter given: the settings that have a value from any source.
    func conflicts(given: Set<String>, hasACLFiles: Bool) -> [String] {
        var conflicts: [String] = self.keyURLConflicts(given: given)
        conflicts += self.service.conflicts(given: given, hasKeyURL: self.jwtKeyUrl != nil)
        if !self.hasTokens {
            conflicts += ["jwt-user-claim", "jwt-audience", "jwt-issuer"].filter(given.contains).map {
                "\($0) has no effect without JWT authentication: set jwt-secret-file, jwt-key-file or jwt-key-url too"
            }
        }
        if self.checkRetainSource, !hasACLFiles, !self.users {
            conflicts.append("check-retain-source needs acl-file or users")
        }
        if self.allowPublic, let anonymous = self.anonymous, anonymous != .everyone {
            let who = anonymous.rawValue
            conflicts.append(
                "allow-public has no effect because anonymous is set to \(who): remove one of the two settings"
            )
        }
        return conflicts
    }

    private func keyURLConflicts(given: Set<String>) -> [String] {
        guard let url: SecretURL = self.jwtKeyUrl else {
            return given.contains("jwt-key-refresh") ? ["jwt-key-refresh needs jwt-key-url"] : []
        }
        var conflicts: [String] = []
        if let problem: String = HTTPKeySource.problem(url: url.text) { conflicts.append("jwt-key-url: \(problem)") }
        if self.jwtAudience?.isEmpty ?? true {
            conflicts.append(
                "jwt-key-url needs jwt-audience, or tokens issued for other applications would be accepted"
            )
        }
        return conflicts
    }

    /// Whether a setting here authenticates clients.
    var authenticates: Bool { self.passwordFile != nil || self.authenticatesWithoutPasswordFile }

    /// Whether a setting here authenticates clients on listeners that have no password file.
    var authenticatesWithoutPasswordFile: Bool { self.hasTokens || self.users || self.service.authUrl != nil }

    /// The policy for anonymous clients of listeners without one of their own.
    ///
    /// - Parameter certificatesAreRequired: a listener requires certificates.
    func effectiveAnonymous(certificatesAreRequired: Bool) -> AnonymousClients {
        if let anonymous = self.anonymous { return anonymous }
        if self.authenticates || certificatesAreRequired { return .nobody }
        return self.allowPublic ? .everyone : .private
    }

    var hasTokens: Bool { self.jwtSecretFile != nil || !self.jwtKeyFile.isEmpty || self.jwtKeyUrl != nil }
}

/// The value of `--anonymous`: which clients are served without credentials.
enum AnonymousClients: String, SettingValue, CaseIterable {
    case `private`
    case everyone
    case nobody

    var policy: BrokerConfiguration.AnonymousPolicy {
        switch self {
        case .private: .privateAddresses
        case .everyone: .everyone
        case .nobody: .nobody
        }
    }
}
