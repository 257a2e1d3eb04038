/// The limits for messages or events that the application has not yet read.
public struct FeedBuffer: Sendable, Hashable {
    /// The behavior of a full buffer.
    public enum WhenFull: Sendable, Hashable {
        /// The oldest elements are dropped and counted.
        case dropOldest
        /// New elements are dropped and counted.
        case dropNewest
        /// Publishers get backpressure for a limited time, and then the oldest messages are dropped. For events, this
        /// is the same as `dropOldest`.
        case slowPublishers
    }

    /// The maximum number of buffered elements. Defaults to 10,000.
    public var count: Int
    /// The maximum total size of buffered elements, in bytes. Defaults to 16 MiB.
    public var bytes: Int
    /// The behavior of a full buffer. Defaults to `.dropOldest`.
    public var whenFull: WhenFull

    /// Creates buffer limits. The defaults suit a consumer that pauses only briefly.
    public init(count: Int = 10_000, bytes: Int = 16 << 20, whenFull: WhenFull = .dropOldest) {
        self.count = count
        self.bytes = bytes
        self.whenFull = whenFull
    }
}
