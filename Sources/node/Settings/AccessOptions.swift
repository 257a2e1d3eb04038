import ArgumentParser
import Dunlin
import DunlinClientCommands

/// Who may connect, and what they may do.
struct AccessOptions: ParsableArguments {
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

    @Flag(inversion: .prefixedNo, help: "Allow SCRAM-SHA-256 authentication for users in --password-file.")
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

    @Option(help: ArgumentHelp("JWT claim that contains the user name.", valueName: "name"))
    var jwtUserClaim = JWTConfiguration().userClaim

    @Option(help: ArgumentHelp("Required JWT audience (aud claim).", valueName: "text"))
    var jwtAudience: String?

    @Option(help: ArgumentHelp("Required JWT issuer (iss claim).", valueName: "text"))
    var jwtIssuer: String?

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

    func apply(to configuration: inout BrokerConfiguration) {
        configuration.allowsPublicAddresses = self.allowPublic
        configuration.access.passwordFile = self.passwordFile?.path
        configuration.access.aclFile = self.aclFile?.path
        configuration.access.checksRetainedSource = self.checkRetainSource
        configuration.access.allowsSCRAM = self.scram
        guard self.hasTokens else { return }
        var tokens = JWTConfiguration()
        tokens.secretFile = self.jwtSecretFile?.path
        tokens.keyFiles = self.jwtKeyFile.map(\.path)
        tokens.userClaim = self.jwtUserClaim
        tokens.audience = self.jwtAudience
        tokens.issuer = self.jwtIssuer
        configuration.access.jwt = tokens
    }

    /// Settings that contradict each other.
    ///
    /// - Parameter given: the settings that have a value from any source.
    func conflicts(given: Set<String>, hasACLFiles: Bool) -> [String] {
        var conflicts: [String] = []
        if !self.hasTokens {
            conflicts += ["jwt-user-claim", "jwt-audience", "jwt-issuer"].filter(given.contains).map {
                "\($0) has no effect without JWT authentication: set jwt-secret-file or jwt-key-file too"
            }
        }
        if self.checkRetainSource, !hasACLFiles {
            conflicts.append("check-retain-source needs acl-file")
        }
        if self.allowPublic, let anonymous = self.anonymous, anonymous != .everyone {
            let who = anonymous.rawValue
            conflicts.append(
                "allow-public has no effect because anonymous is set to \(who): remove one of the two settings"
            )
        }
        return conflicts
    }

    /// Whether a setting here authenticates clients.
    var authenticates: Bool { self.passwordFile != nil || self.hasTokens }

    /// The policy for anonymous clients of listeners without one of their own.
    ///
    /// - Parameter certificatesAreRequired: a listener requires certificates.
    func standingAnonymous(certificatesAreRequired: Bool) -> AnonymousClients {
        if let anonymous = self.anonymous { return anonymous }
        if self.authenticates || certificatesAreRequired { return .nobody }
        return self.allowPublic ? .everyone : .private
    }

    var hasTokens: Bool { self.jwtSecretFile != nil || !self.jwtKeyFile.isEmpty }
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
