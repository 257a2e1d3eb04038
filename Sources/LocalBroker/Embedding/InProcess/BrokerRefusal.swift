public import Protocol

/// An error that the broker throws when it refuses a request from the application.
public struct BrokerRefusal: Error, Hashable, Sendable, CustomStringConvertible {
    /// The reason code that an MQTT 5 client would receive.
    public var reason: ReasonCode
    /// A description of the problem and its remedy.
    public var text: String

    /// Creates a refusal, for example in a test.
    public init(_ reason: ReasonCode, _ text: String) {
        self.reason = reason
        self.text = text
    }

    /// The text and the reason code.
    public var description: String { "\(self.text) (\(self.reason))" }
}

extension BrokerRefusal {
    static let stopped = BrokerRefusal(.serverShuttingDown, "the broker has been stopped; start a new one")
    static let retainedStoreFull = BrokerRefusal(
        .quotaExceeded,
        """
        the retained message store is full; delete retained messages, or raise maximumRetainedMessages and \
        maximumRetainedBytes
        """
    )
    static let queueFull = BrokerRefusal(.quotaExceeded, "a subscriber's queue is full; publish again later")
    static let unstored = BrokerRefusal(
        .quotaExceeded,
        "storage is temporarily unavailable; see the log for the cause and publish again later"
    )
}
