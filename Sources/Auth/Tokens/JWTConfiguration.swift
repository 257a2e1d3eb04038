/// The settings for verifying JSON Web Tokens (RFC 7519). A secret file or a key file is required.
public struct JWTConfiguration: Sendable {
    /// A file that contains the HMAC secret. Trailing newlines are ignored.
    ///
    /// The secret needs at least 32 bytes for HS256, 48 for HS384 and 64 for HS512.
    public var secretFile: String?
    /// Files of public keys, each in PEM, or as a JSON Web Key, an array of keys or a key set.
    ///
    /// Keys can be RSA (RS256 to PS512), P-256, P-384 or P-521 (ES256 to ES512), or Ed25519 (EdDSA).
    public var keyFiles: [String] = []
    /// The claim that contains the user name. Defaults to `sub`.
    public var userClaim = "sub"
    /// The value required in the `aud` claim, or in `client_id` if there is no `aud`.
    ///
    /// Defaults to `nil`, which refuses tokens that have an `aud` claim.
    public var audience: String?
    /// The required value of the `iss` claim. By default, any is accepted.
    public var issuer: String?
    /// Provides more public keys, and makes files optional. Requires `audience`.
    package var keySource: (any JWTKeySource)?
    /// The interval between fetches from `keySource`.
    package var keyRefreshSeconds: Int = 300

    /// Creates a configuration with no keys.
    public init() {}
}
