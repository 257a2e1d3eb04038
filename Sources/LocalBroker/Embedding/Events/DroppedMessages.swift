import Support

/// A report of messages that were dropped instead of delivered to a client.
public struct DroppedMessages: Hashable, Sendable {
    /// Why a message was dropped.
    #if hasAttribute(nonexhaustive)
    @nonexhaustive
    #endif
    public enum Cause: Hashable, Sendable {
        /// The client reads QoS 0 messages too slowly, and its connection's buffer has reached `maximumQueuedBytes`.
        case slow
        /// The client's queue of QoS 1 and 2 messages has reached its message or byte limit.
        case queueFull
        /// The message is larger than the client accepts.
        case tooLarge
        /// The message's expiry interval passed before it could be sent.
        case expired
    }

    /// The client identifier.
    public var clientID: String
    /// The number of dropped messages.
    public var count: Int
    public var cause: Cause

    /// Creates a report, for example in a test.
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
