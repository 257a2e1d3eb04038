import Protocol

/// How a client authenticated, and the details that came with that.
struct ClientProof: Sendable {
    /// How a client proved its user name. Checked again when the files have changed.
    enum Means: Hashable, Sendable {
        /// No file is involved. The client is anonymous, or was accepted by an authenticator or by its certificate.
        case none
        /// By a password that matches these hashes. Only a directory user with conflicting versions has several.
        case password([PasswordHash])
        /// By the authentication service, which decides only about names that no local source has.
        case service
        /// By a token that this key signed.
        case token(keyID: String)
    }

    var means: Means
    /// The client as hooks see it; nil until it is needed or expected to be.
    var info: ClientInfo?
    /// The external service that authorizes the client's topics.
    var topics: (any TopicService)?

    static let none = ClientProof(means: .none)

    static func password(_ hashes: [PasswordHash]) -> ClientProof { ClientProof(means: .password(hashes)) }

    static func service(topics: (any TopicService)?) -> ClientProof { ClientProof(means: .service, topics: topics) }

    static func token(keyID: String) -> ClientProof { ClientProof(means: .token(keyID: keyID)) }
}

/// The result of authentication.
enum LoginResult: Sendable {
    case accepted(AcceptedClient, ClientProof)
    /// The reason for the client, and the text for the log.
    case refused(ReasonCode, String)
    /// Like `refused`, with an explanation for the client.
    case explained(ReasonCode, String, RefusalExplanation)

    static let anonymous = LoginResult.accepted(AcceptedClient(userName: nil), .none)
}
