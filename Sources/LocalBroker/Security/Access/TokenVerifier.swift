import Logging
import Protocol
import Support
import Synchronization

/// Checks JSON Web Tokens against the keys from files and from a key source. Shared by all shards.
final class TokenVerifier: Sendable {
    private typealias Verified = (claims: JWTClaims, keyID: String)

    private let configuration: JWTConfiguration
    private let files: [String]
    private let fileKeys: Mutex<JWTKeySet?>
    private let remote: RemoteKeys?
    private let logger: Logger

    /// Reads the key files and the stored key set. Returns nil if tokens are not accepted.
    init?(_ broker: BrokerConfiguration) throws(BrokerError) {
        guard let jwt: JWTConfiguration = broker.access.jwt else { return nil }
        let files: [String] = (jwt.secretFile.map { [$0] } ?? []) + jwt.keyFiles
        var keys: JWTKeySet?
        if jwt.keySource == nil || !files.isEmpty { keys = try Self.read(jwt, files: files) }
        keys?.logWarnings(broker.logger)
        var remote: RemoteKeys?
        if let source: any JWTKeySource = jwt.keySource {
            // The audience must be checked, because an identity provider signs the tokens of all its applications with
            // the same keys.
            guard jwt.audience != nil else { throw .cannotUse(what: "JWT key URL", reason: "an audience is required") }
            remote = RemoteKeys(source, refreshSeconds: jwt.keyRefreshSeconds, broker: broker)
        }
        self.configuration = jwt
        self.files = files
        self.fileKeys = Mutex(keys)
        self.remote = remote
        self.logger = broker.logger
    }

    private static func read(_ jwt: JWTConfiguration, files: [String]) throws(BrokerError) -> JWTKeySet {
        do throws(AccessFileError) {
            return try JWTKeySet(jwt)
        } catch {
            let isNamed: Bool = files.contains { error.reason.contains("'\($0)'") }
            let what: String = isNamed ? "JWT keys" : "JWT keys \(files.joined(separator: ", "))"
            throw .cannotUse(what: what, reason: error.description)
        }
    }

    /// Keeps the keys current until `stop`.
    ///
    /// - Parameter onChange: called on any thread after new keys take effect.
    func watch(_ reloader: FileReloader, onChange: @escaping @Sendable () -> Void) {
        self.remote?.start(onChange: onChange)
        guard !self.files.isEmpty else { return }
        reloader.add("JWT keys", files: self.files) {
            let keys: JWTKeySet = try JWTKeySet(self.configuration)
            keys.logWarnings(self.logger)
            self.fileKeys.withLock { $0 = keys }
            onChange()
        }
    }

    func stop() {
        self.remote?.stop()
    }

    /// Whether the key that verified a token is still trusted.
    func hasKey(_ keyID: String) -> Bool {
        let local: JWTKeySet? = self.fileKeys.withLock { $0 }
        return local?.hasKey(keyID) == true || self.remote?.keys?.hasKey(keyID) == true
    }

    /// - Parameters:
    ///   - userName: from CONNECT.
    ///   - now: seconds since the Unix epoch.
    func loginResult(_ token: [UInt8], userName: String?, now: UInt64) async -> LoginResult {
        let local: JWTKeySet? = self.fileKeys.withLock { $0 }
        var verified: Verified? = await local?.verify(token)
        if verified == nil, let remote: RemoteKeys = self.remote {
            guard let keys: JWTKeySet = await remote.keys(for: token) else {
                return .refused(.serverBusy, "client refused: the keys from --jwt-key-url are not available yet")
            }
            verified = await keys.verify(token)
        }
        guard let (claims, keyID) = verified else {
            return .refused(.badUserNameOrPassword, "client refused: \(JWTKeySet.refusalReason(token))")
        }
        switch claims.check(self.configuration, userName: userName, now: now) {
        case .refused(let explanation):
            let userSuffix: String = claims.userName(self.configuration).map { " (token user: '\($0.logged)')" } ?? ""
            return .refused(.badUserNameOrPassword, "client refused: \(explanation)\(userSuffix)")
        case .accepted(let client):
            // The keys may have changed during verification.
            guard self.hasKey(keyID) else {
                return .refused(.badUserNameOrPassword, "client refused: the token's signing key was removed")
            }
            return .accepted(client, .token(keyID: keyID))
        }
    }
}
