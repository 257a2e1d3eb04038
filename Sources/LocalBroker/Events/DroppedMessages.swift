import Support

/// Messages that were for a client and that it has not got.
public struct DroppedMessages: Hashable, Sendable {
    /// Why a message was dropped.
    #if hasAttribute(nonexhaustive)
    @nonexhaustive
    #endif
    public enum Cause: Hashable, Sendable {
        /// QoS 0: the client does not read fast enough, and `maximumQueuedBytes` wait in its connection.
        case slow
        /// QoS 1 and 2: as many messages or bytes wait for the client as are allowed.
        case queueFull
        /// The message is larger than the client accepts.
        case tooLarge
        /// The message's expiry interval passed before it could be sent.
        case expired
    }

    /// The client identifier.
    public var clientID: String
    /// How many messages.
    public var count: Int
    public var cause: Cause

    /// So many messages for one client. Public for tests.
    public init(clientID: String, count: Int, cause: Cause) {
        self.clientID = clientID
        self.count = count
        self.cause = cause
    }
}

extension DroppedMessages: CustomStringConvertible {
    /// One line for a log.
    public var description: String { "\(self.count) for \(self.clientID.logged), \(self.cause.explanation)" }
}

extension DroppedMessages.Cause {
    fileprivate var explanation: String {
        switch self {
        case .slow: "slow client"
        case .queueFull: "queue full"
        case .tooLarge: "too large"
        case .expired: "expired"
        }
    }
}
