/// The identity and permissions of a client that an authenticator accepts.
public struct AcceptedClient: Sendable {
    /// The client's authenticated user name, or `nil` for an anonymous client.
    public var userName: String?
    /// The time at which the client is disconnected, in seconds since the Unix epoch, or `nil` for no expiry.
    public var expiresAt: UInt64?
    /// The topics that the client may use, or `nil` to leave that to the ACL.
    public var grant: TopicGrant?
    /// An application-defined value, which hooks and events receive as `ClientInfo.attachment`.
    public var attachment: (any Sendable)?

    /// Creates an accepted client.
    public init(userName: String?, expiresAt: UInt64? = nil, grant: TopicGrant? = nil) {
        self.userName = userName
        self.expiresAt = expiresAt
        self.grant = grant
    }

    /// Creates an accepted client with an application-defined attachment.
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
