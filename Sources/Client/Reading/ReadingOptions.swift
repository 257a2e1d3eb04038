/// Options for receiving the messages of a subscription.
public struct ReadingOptions: Hashable, Sendable {
    /// When a message is acknowledged. The server redelivers unacknowledged messages when the session resumes.
    public enum Acknowledging: Hashable, Sendable {
        /// When the loop requests the next message, or the subscription's closure returns.
        case afterProcessing
        /// When the application calls `acknowledge`.
        case manual
        /// As soon as the message arrives.
        case onArrival
    }

    /// When messages are acknowledged. Defaults to `.afterProcessing`.
    public var acknowledging: Acknowledging
    /// Whether the subscription remains on the server after its closure returns. Defaults to `false`.
    public var keepsSubscription: Bool
    /// Whether subscribing fails if the server refuses any filter, rather than all of them. Defaults to `true`.
    public var requiresAllFilters: Bool
    /// The maximum number of unread QoS 0 messages. Defaults to 10,000. At the limit, the oldest are dropped.
    public var bufferCount: Int
    /// Whether a full buffer pauses reading from the connection instead of dropping messages. It suits only programs
    /// that do nothing but read.
    package var holdsConnection = false

    /// Creates options for a subscription.
    public init(
        acknowledging: Acknowledging = .afterProcessing,
        keepsSubscription: Bool = false,
        requiresAllFilters: Bool = true,
        bufferCount: Int = 10_000
    ) {
        self.acknowledging = acknowledging
        self.keepsSubscription = keepsSubscription
        self.requiresAllFilters = requiresAllFilters
        self.bufferCount = bufferCount
    }
}
