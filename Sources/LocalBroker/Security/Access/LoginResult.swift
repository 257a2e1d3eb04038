import Protocol

/// How a client authenticated, and the details that came with that.
struct AuthenticatedIdentity: Sendable {
    /// How a client proved its user name. Checked again when the files have changed.
    enum Credential: Hashable, Sendable {
        /// No file is involved. The client is anonymous, or was accepted by an authenticator or by its certificate.
        case none
        /// By a password that matches these hashes. Only a directory user with conflicting versions has several.
        case password([PasswordHash])
        /// By the authentication service, which decides only about names that no local source has.
        case service
        /// By a token that this key signed.
        case token(keyID: String)
    }

    var credential: Credential
    /// The client as hooks see it; nil until it is needed or expected to be.
    var info: ClientInfo?
    /// The external service that authorizes the client's topics.
    var topics: (any TopicService)?

    static let none = AuthenticatedIdentity(credential: .none)

    static func password(_ hashes: [PasswordHash]) -> AuthenticatedIdentity {
        AuthenticatedIdentity(credential: .password(hashes))
    }

    static func service(topics: (any TopicService)?) -> AuthenticatedIdentity {
        AuthenticatedIdentity(credential: .service, topics: topics)
    }

    static func token(keyID: String) -> AuthenticatedIdentity {
        AuthenticatedIdentity(credential: .token(keyID: keyID))
    }
}

/// The result of authentication.
enum LoginResult: Sendable {
    case accepted(AcceptedClient, AuthenticatedIdentity)
    /// The reason for the client, and the text for the log.
    case refused(ReasonCode, String)
    /// Like `refused`, with an explanation for the client.
    case explained(ReasonCode, String, RefusalExplanation)

    static let anonymous = LoginResult.accepted(AcceptedClient(userName: nil), .none)
}
