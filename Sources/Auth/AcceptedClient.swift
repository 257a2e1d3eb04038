/// What an authenticator knows of a client that it accepts.
public struct AcceptedClient: Sendable {
    /// The user name that the client has from now on; nil for none.
    public var userName: String?
    /// Seconds since the Unix epoch at which the client is disconnected; nil for never.
    public var expiresAt: UInt64?
    /// What the client may publish and subscribe to; nil if only the rules decide that.
    public var grant: TopicGrant?
    /// Anything that the application wants to find again when it hears of the client: it is kept with the connection, as
    /// `ClientInfo.attachment`.
    public var attachment: (any Sendable)?

    /// A client of that user.
    public init(userName: String?, expiresAt: UInt64? = nil, grant: TopicGrant? = nil) {
        self.userName = userName
        self.expiresAt = expiresAt
        self.grant = grant
    }

    /// A client of that user, with something that is kept for the application.
    public init(
        userName: String?,
        expiresAt: UInt64? = nil,
        grant: TopicGrant? = nil,
        attachment: (any Sendable)?
    ) {
        self.init(userName: userName, expiresAt: expiresAt, grant: grant)
        self.attachment = attachment
    }
}
