public import Protocol

/// Why the broker does not do what the application asks for.
public struct BrokerRefusal: Error, Hashable, Sendable, CustomStringConvertible {
    /// What an MQTT 5 client would be told.
    public var reason: ReasonCode
    /// What is wrong, and what to do about it.
    public var text: String

    /// A refusal. Public so that it can be made in tests.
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
