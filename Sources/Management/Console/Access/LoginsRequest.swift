import DunlinControl

/// Exchanges console logins between authenticated peers. It carries hashes of tokens, never the tokens.
struct LoginsRequest: ControlRequest {
    static let command: String = "console-logins"
    /// Keeps a request well below the size limit of a link frame.
    static let loginsMax: Int = 64

    struct Login: Codable, Equatable, Sendable {
        var token: SecretHash
        /// Nil if the login has been ended.
        var owner: ConsoleSessions.Owner?
        /// The remaining lifetime, so that the nodes' clocks need not agree.
        var milliseconds: Int64
    }

    struct Response: Codable, Sendable {
        /// All logins of the peer, if the request had a digest that differs from the peer's.
        var logins: [Login]?
    }

    /// The digest of the sender's logins.
    var digest: SecretHash?
    /// Logins for the peer to merge.
    var logins: [Login] = []
}
